//! Runs seeds of the key isolation simulation. README.md lists the options.

fn main() -> std::process::ExitCode {
    keyway_sim::driver::main::<keyway_sim::features::KeySim>()
}
