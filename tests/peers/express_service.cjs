// An Express service that prints its port, and then the JSON of each request. It exits when its stdin closes.
const express = require("express");

const app = express();
app.use(express.json());
app.post("/orders", (request, response) => {
  if (request.get("Authorization") !== "Bearer s3cret") return response.sendStatus(401);
  console.log(JSON.stringify(request.body ?? null));
  response.sendStatus(204);
});

const server = app.listen(0, "127.0.0.1", () => console.log(String(server.address().port)));
process.stdin.resume().on("end", () => process.exit());
