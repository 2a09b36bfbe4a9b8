//! The status page: one document that loads nothing but `status`, beside its own address.
//!
//! The page shows a member's status, or that of whole groups as `keyway group serve` gives it.
//!
//! - `dom.js` makes and updates elements. Every string becomes a text node there, so none can become markup
//! - `words.js` turns figures and troubles into sentences
//! - `sections.js` has the parts of the page, from top to bottom
//! - `main.js` asks for the status, and reacts to the reader

pub(super) const PAGE: &str = concat!(
    include_str!("frame.html"),
    "<style>\n",
    include_str!("style.css"),
    "</style>\n<script type=\"module\">\nconst RUNBOOK = \"",
    env!("CARGO_PKG_REPOSITORY"),
    "/blob/main/docs/runbook.md\";\n",
    include_str!("dom.js"),
    include_str!("words.js"),
    include_str!("sections.js"),
    include_str!("main.js"),
    "</script>\n",
);
