fn main() -> std::process::ExitCode {
    coordinatool_mover::main()
}
