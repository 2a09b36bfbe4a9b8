//! The manual's page shows the code that these tests run.

#[test]
fn page_quotes_the_example() {
    let sources = [
        include_str!("../src/ledger.rs"),
        include_str!("../src/receipts.sql"),
        include_str!("../src/upsert.rs"),
    ];
    let page = include_str!("../../../docs/database.md");
    let blocks = page
        .split("```")
        .filter_map(|block| block.strip_prefix("sql\n").or(block.strip_prefix("rust\n")));
    let blocks = Vec::from_iter(blocks);
    assert_eq!(blocks.len(), sources.len());
    assert!(blocks.contains(&keyway_postgres::receipts::SCHEMA));
    for item in blocks.iter().flat_map(|block| block.split("\n\n")) {
        let is_quoted = sources.iter().any(|source| source.contains(item));
        assert!(
            is_quoted || item.starts_with("use "),
            "not in src/:\n{item}"
        );
    }
}
