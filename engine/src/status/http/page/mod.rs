//! The status page: a single document that loads nothing but the relative URL `status`.
//!
//! The page shows the status of one member, or of whole groups when `keyway group serve` serves it.
//!
//! - `dom.js` creates and updates elements. Every string becomes a text node there, so none can become markup
//! - `words.js` formats numbers, and describes problems in sentences. The verdict comes from the server
//! - `sections.js` has the parts of the page, from top to bottom
//! - `main.js` polls the status, and handles user input

pub(super) const PAGE: &str = concat!(
    include_str!("frame.html"),
    "<style>\n",
    include_str!("style.css"),
    "</style>\n<script type=\"module\">\n",
    include_str!("dom.js"),
    include_str!("words.js"),
    include_str!("sections.js"),
    include_str!("main.js"),
    "</script>\n",
);
