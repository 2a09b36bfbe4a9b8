// `./check` runs ESLint with this file. Its packages are in tests/peers/package.json.
const js = require("@eslint/js");
const globals = require("globals");

module.exports = [
  js.configs.recommended,
  { files: ["**/*.cjs"], languageOptions: { globals: globals.node } },
];
