//! The manual's page shows the code that these tests run.

#[test]
fn page_quotes_the_example() {
    let sources = [
        include_str!("../sqlx/main.rs"),
        include_str!("../sqlx/payments.rs"),
        include_str!("test_kit.rs"),
        include_str!("../src/upsert.rs"),
    ];
    let page = include_str!("../../../docs/database.md");
    let blocks = page
        .split("```")
        .filter_map(|block| Some(block.strip_prefix("rust")?.split_once('\n')?.1));
    let blocks = Vec::from_iter(blocks);
    assert_eq!(blocks.len(), 3);
    let squeeze = |code: &str| String::from_iter(code.replace("pub(crate)", "").split_whitespace());
    // The example chooses its handler by an argument.
    let unbind = |item: &'static str| {
        item.trim()
            .trim_start_matches("let builder = ")
            .trim_end_matches(';')
    };
    for item in blocks.iter().flat_map(|block| block.split("\n\n")) {
        let is_quoted = sources
            .iter()
            .any(|source| squeeze(source).contains(&squeeze(unbind(item))));
        assert!(
            is_quoted || item.starts_with("use "),
            "not in the example:\n{item}"
        );
    }
}
