//! Holds the generated pages to the results file, and tests resuming and merging runs.

use std::collections::BTreeMap;
use std::fs;

use keyway_bench::bound;
use keyway_bench::cases::{self, Section};
use keyway_bench::contender::{Contender, Measurement};
use keyway_bench::crash::Outcome;
use keyway_bench::entrant::Entrant;
use keyway_bench::markdown::tables;
use keyway_bench::plot::plot;
use keyway_bench::report::{RESULTS, Results, Suite, checkout, pages, run_missing};
use keyway_bench::rounds::CaseResults;
use serde_json::json;

fn published() -> Results {
    Results::load(&checkout().join(RESULTS)).expect("a valid results file")
}

/// Returns the files in the checkout that differ from what these results generate.
fn outdated(results: &Results) -> Vec<&'static str> {
    let mut pages = pages::render(results).expect("the templates render");
    pages.retain(|(path, text)| fs::read_to_string(checkout().join(path)).expect(path) != *text);
    pages.into_iter().map(|(path, _)| path).collect()
}

#[test]
fn pages_match_the_results() {
    let outdated = outdated(&published());
    assert!(
        outdated.is_empty(),
        "{outdated:?}: edit bench/templates/ instead, then run `cargo run -p keyway-bench -- report --render`"
    );
}

#[test]
fn published_runs_are_within_their_bounds() {
    for results in published().cases {
        for (entrant, rounds) in &results.entrants {
            for measured in rounds {
                let measured = measured.as_ref().expect("no published run has failed");
                let checked = bound::check(&results.case, entrant.contender, measured);
                assert_eq!(checked, Ok(()), "{}", results.case.name);
            }
        }
    }
}

#[test]
fn changed_result_reaches_one_page_and_the_readme() {
    let mut results = published();
    let skewed = results
        .cases
        .iter_mut()
        .find(|it| it.case.name == "skewed-mild");
    for (_, rounds) in &mut skewed.expect("a published case").entrants {
        rounds.iter_mut().flatten().for_each(|it| it.nanos *= 2);
    }
    assert_eq!(outdated(&results), ["README.md", "docs/performance.md"]);
}

#[test]
fn missing_figure_is_an_error() {
    let mut results = published();
    results.scenarios.remove("footprint");
    let error = pages::render(&results).expect_err("a page needs it");
    assert!(error.contains("scenarios.md.j2"), "{error}");
}

#[test]
fn plot_follows_the_tables() {
    let cases = published().cases;
    let (page, svg) = (tables(&cases), plot(&cases));
    let positions: Vec<usize> = page
        .lines()
        .filter_map(|line| line.strip_prefix("## "))
        .filter_map(|heading| svg.find(&format!(">{heading}: ")))
        .collect();
    assert!(
        positions.len() > 1 && positions.is_sorted(),
        "{positions:?}"
    );
}

#[test]
fn resume_runs_only_the_missing_suites() {
    /// A suite that records how many have succeeded before it.
    fn passing(name: &'static str) -> Suite {
        Suite::new(name, |results| {
            let number = results.scenarios.len();
            results.scenarios.insert(number.to_string(), number.into());
            Ok(())
        })
    }
    fn failing(name: &'static str) -> Suite {
        Suite::new(name, |_| Err("no broker".into()))
    }
    let folder = tempfile::tempdir().expect("a temporary folder");
    let checkpoint = folder.path().join("report.json");

    let suites = [passing("a"), failing("b"), passing("c")];
    let error =
        run_missing(&suites, Results::starting_on(Vec::new()), &checkpoint).expect_err("b fails");
    assert!(error.to_string().starts_with("b: no broker\n"), "{error}");

    let saved = Results::load(&checkpoint).expect("a checkpoint");
    let suites = [failing("a"), passing("b"), failing("c")];
    let results = run_missing(&suites, saved, &checkpoint).expect("only b runs");
    assert_eq!(results.runs[0].suite_seconds.len(), 3);
    assert_eq!(results.scenarios.len(), 3, "the earlier figures are kept");
}

/// Returns the results of a run that has measured these suites, and no figures.
fn run_of<'a>(machine: &str, suites: impl IntoIterator<Item = &'a String>) -> Results {
    let mut results = Results::starting_on(vec![machine.to_owned()]);
    results.runs[0].suite_seconds = suites.into_iter().map(|suite| (suite.clone(), 1)).collect();
    results
}

fn performance_page(results: &Results) -> String {
    let pages = pages::render(results).expect("the templates render");
    let page = pages
        .into_iter()
        .find(|(path, _)| *path == "docs/performance.md");
    page.expect("a generated page").1
}

#[test]
fn merge_replaces_only_what_was_measured() {
    let (mut results, mut newer) = (
        published(),
        run_of("another machine", [&"scheduling".to_owned()]),
    );
    newer.cases.push(results.cases[1].clone());
    newer.cases[0].case.title = "measured again".to_owned();
    results.merge(newer);

    let titles =
        |results: Results| Vec::from_iter(results.cases.into_iter().map(|it| it.case.title));
    let mut expected = titles(published());
    expected[1] = "measured again".to_owned();
    let page = performance_page(&results);
    assert!(
        page.contains("`scheduling`:\n\n- another machine\n"),
        "{page}"
    );
    assert_eq!(page.matches("`scheduling`").count(), 1, "{page}");
    assert_eq!(titles(results), expected);
}

#[test]
fn whole_run_replaces_all_provenance() {
    let mut results = published();
    let suites = results.runs.iter().flat_map(|run| run.suite_seconds.keys());
    let newer = run_of("another machine", suites);
    results.merge(newer);
    assert_eq!(results.runs.len(), 1);
    let page = performance_page(&results);
    assert!(
        page.contains("- another machine\n") && !page.contains("`scheduling`"),
        "{page}"
    );
}

#[test]
fn libraries_section_lists_what_beats_keyway() {
    let mut results = published();
    results
        .cases
        .retain(|it| it.case.section != Section::Libraries);
    let entrant = |contender, nanos| {
        let entrant = Entrant {
            contender,
            program: "this".into(),
            suffix: "",
            baseline: 0,
        };
        let measured = Measurement {
            records: 1_000,
            nanos,
            cpu_nanos: nanos,
            ..Measurement::default()
        };
        (entrant, vec![Some(measured)])
    };
    let case = cases::all(1_000_000)
        .into_iter()
        .find(|case| case.name == "libraries-nothing");
    results.cases.push(CaseResults {
        case: case.expect("a case"),
        entrants: vec![
            entrant(Contender::Key, 2_000),
            entrant(Contender::Prosody, 4_000),
            entrant(Contender::Arroyo, 1_000),
        ],
        trials: Vec::new(),
    });
    let outcome = Outcome::of(1, &[0], 0);
    let outcomes =
        ["key", "ruststream", "prosody", "arroyo", "key-queues"].map(|name| (name, &outcome));
    let versions = [
        "prosody",
        "ruststream",
        "ruststream-rdkafka",
        "sentry_arroyo",
    ]
    .map(|name| (name, "1"));
    results.scenarios.extend([
        ("crash".to_owned(), json!(BTreeMap::from(outcomes))),
        (
            "library-versions".to_owned(),
            json!(BTreeMap::from(versions)),
        ),
    ]);

    let page = performance_page(&results);
    assert!(
        page.contains("| a no-op, 16 at once | Arroyo, `RunTask` | 2.00 | 0.50 |"),
        "{page}"
    );
    assert!(!page.contains("at once | Prosody |"), "{page}");
}
