// The time between an answer and the next request.
const EVERY_MS = 2000;

// The time after which a request counts as unanswered.
const PATIENCE_MS = 5000;

const main = document.querySelector("main");

// The latest status.
let latest = null;

// The reader's choices. `silence` is the verdict while requests fail, since old figures must not pass for good news.
const view = {search: "", showsAll: false, silence: null};

function draw() {
  const content = latest ? (latest.groups ? groupsPage : memberPage)(latest, view) : view.silence && verdict(view.silence);
  update(main, tag("main", {class: view.silence && "stale"}, content, footer()));
  document.title = [...main.querySelectorAll("h1, #verdict h2")].map(heading => heading.textContent).join(": ");
}

async function refresh() {
  try {
    const answer = await fetch(`${HERE}status`, {cache: "no-store", signal: AbortSignal.timeout(PATIENCE_MS)});
    if (!answer.ok) throw new Error(`HTTP ${answer.status}`);
    const status = await answer.json();
    // Another version may have troubles that this page has no words for.
    if (latest && latest.version !== status.version) return location.reload();
    [latest, view.silence] = [status, null];
  } catch (error) {
    view.silence = {
      level: "bad",
      headline: "Keyway is not responding",
      explanation: `${error.message}. Retrying.${latest ? ` The values shown are from ${clock(latest.at_ms)}.` : ""}`,
    };
  }
  setTimeout(refresh, EVERY_MS);
  draw();
}

const ACTIONS = {
  copy(button) {
    getSelection().selectAllChildren(button.previousSibling);
    // The clipboard's own interface is missing on pages without TLS.
    document.execCommand("copy");
  },
  find(cell) {
    view.search = main.querySelector("input").value = cell.title;
    draw();
  },
  more() {
    view.showsAll = !view.showsAll;
    draw();
  },
};

main.addEventListener("click", ({target}) => ACTIONS[target.dataset.does]?.(target));
main.addEventListener("input", ({target}) => {
  view.search = target.value.trim().replace("/", "-");
  draw();
});
addEventListener("hashchange", () => {
  view.search = "";
  draw();
});
refresh();
