//! The groups of an application's stages. They are known by their names alone, `application.stage`, since a stopped group has
//! nothing else.

use keyway::group::Group;
use serde::Serialize;

use crate::cluster::table::{Row, table};

#[derive(Debug, Serialize)]
pub(super) struct Stage {
    stage: String,
    group: String,
}

/// Returns the stages of the application that has this group's name, in order.
pub(super) fn of(application: &Group) -> Vec<Stage> {
    let mut groups = application.all_groups().unwrap_or_else(|error| {
        tracing::debug!("no stages are shown: {error}");
        Vec::new()
    });
    groups.sort();
    let stages = groups.into_iter().filter_map(|group| {
        let (its, stage) = group.rsplit_once('.')?;
        let stage = (its == application.id() && !stage.is_empty()).then(|| stage.to_owned())?;
        Some(Stage { stage, group })
    });
    stages.collect()
}

pub(super) fn to_text(stages: &[Stage]) -> String {
    let row = |one: &Stage| Row {
        cells: vec![one.stage.clone(), one.group.clone()],
        below: Vec::new(),
    };
    let rows: Vec<Row> = stages.iter().map(row).collect();
    let table = table(&["STAGE", "GROUP"], &rows);
    format!(
        "\nEach stage of an application has a group of its own. Inspect one of these:\n\n{table}"
    )
}
