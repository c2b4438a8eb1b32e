//! `coordinatool-web`, which `coordinatool web` runs as well.

fn main() -> std::process::ExitCode {
    coordinatool_web::main()
}
