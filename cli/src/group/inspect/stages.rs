//! Finds the groups of an application's stages by their names, `application.stage`, since a stopped group has no other
//! metadata.

use keyway::__private::all_groups;
use keyway::group::Group;
use serde::Serialize;

use crate::output::table::{Row, table};

#[derive(Debug, Serialize)]
pub(super) struct Stage {
    stage: String,
    group: String,
}

/// Returns the stages of the application that has this group's name, in order.
pub(super) fn of(application: &Group) -> Vec<Stage> {
    let mut groups = all_groups(application).unwrap_or_else(|error| {
        tracing::debug!("can't list the groups, so no stages are shown: {error}");
        Vec::new()
    });
    groups.sort();
    let stages = groups.into_iter().filter_map(|group| {
        let (prefix, stage) = group.rsplit_once('.')?;
        let stage = (prefix == application.id() && !stage.is_empty()).then(|| stage.to_owned())?;
        Some(Stage { stage, group })
    });
    stages.collect()
}

pub(super) fn to_text(stages: &[Stage]) -> String {
    let row = |entry: &Stage| Row {
        cells: vec![entry.stage.clone(), entry.group.clone()],
        below: Vec::new(),
    };
    let rows: Vec<Row> = stages.iter().map(row).collect();
    let table = table(&["STAGE", "GROUP"], &rows);
    format!(
        "\nEach stage of an application has a group of its own. Inspect one of these:\n\n{table}"
    )
}
