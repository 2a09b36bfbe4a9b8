//! Runs seeds of the simulation of all features. README.md lists the options.

fn main() -> std::process::ExitCode {
    keyway_sim::driver::main::<keyway_sim::features::FeatureSim>()
}
