//! Entry point of `coordinatool-web`, which `coordinatool web` also runs.

fn main() -> std::process::ExitCode {
    coordinatool_web::main()
}
