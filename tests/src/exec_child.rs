//! Shell scripts as children of `keyway run --handler exec:CMD`.

/// Defines `respond OUTCOME [FIELDS]`, which responds for the record or the batch in `$line`. It starts no process.
const RESPOND: &str = r#"respond() {
    rest=$line all=
    while case $rest in *'"offset":'*) true;; *) false;; esac; do
        rest=${rest#*'"offset":'}
        all="$all,{\"offset\":${rest%%,*},\"outcome\":\"$1\"${2:+,$2}}"
    done
    case $line in '['*) printf '[%s]\n' "${all#,}";; *) printf '%s\n' "${all#,}";; esac
}"#;

/// A script that completes every record.
pub const COMPLETE_ALL: &str = "while read -r line; do respond done; done";

/// Returns the value of `--handler` for a script. It reads each request into `$line`, and calls `respond done` or
/// `respond retry '"error":"busy"'`.
pub fn handler(script: &str) -> String {
    format!("exec:{RESPOND}\n{script}")
}
