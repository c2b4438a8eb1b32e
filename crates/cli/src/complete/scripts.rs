//! The completion scripts for bash, zsh and fish. Each script calls the program to get the candidates.

use clap_complete::Shell;

/// `COMP_WORDS` has `=` and `:` as separate words (see Programmable Completion in bash(1)).
const BASH: &str = r#"_FUNCTION() {
	local current=${COMP_WORDS[COMP_CWORD]} found
	mapfile -t found < <("${1/#\~/$HOME}" __complete "${COMP_WORDS[@]:1:COMP_CWORD}" 2>/dev/null)
	if [[ ${found[0]-} == :files ]]; then
		compopt -o filenames 2>/dev/null
		mapfile -t found < <(compgen -f -- "${current#=}")
	fi
	COMPREPLY=("${found[@]%%$'\t'*}")
}
complete -F _FUNCTION PROGRAM
"#;

/// zsh runs this file as the function's body when loading it from `fpath`. When the file is sourced, it
/// defines the function instead (see zshcompsys(1)).
const ZSH: &str = r#"#compdef PROGRAM
_FUNCTION() {
	local line
	local -a found described
	found=("${(@f)$("${~words[1]}" __complete "${(@)words[2,CURRENT]}" 2>/dev/null)}")
	if [[ $found[1] == :files ]]; then
		[[ $words[CURRENT] == --*=* ]] && compset -P '*='
		_files
		return
	fi
	for line in $found; do
		[[ -n $line ]] || continue
		described+=("${${line%%$'\t'*}//:/\\:}:${line#*$'\t'}")
	done
	_describe -t values PROGRAM described
}
if [[ $funcstack[1] == _PROGRAM ]]; then
	_FUNCTION "$@"
else
	compdef _FUNCTION PROGRAM
fi
"#;

/// See complete(1) and commandline(1) of fish.
const FISH: &str = r#"function __FUNCTION
    set -l words (commandline -opc)
    set -l current (commandline -ct)
    set -l found (eval $words[1] __complete (string escape -- $words[2..] "$current") 2>/dev/null)
    if test "$found[1]" = :files
        __fish_complete_path "$current"
    else if set -q found[1]
        printf '%s\n' $found
    end
end
complete -c PROGRAM -f -a '(__FUNCTION)'
"#;

/// Returns the script for `program`, or `None` for a shell other than bash, zsh and fish.
pub fn script(shell: Shell, program: &str) -> Option<String> {
    let script = match shell {
        Shell::Bash => BASH,
        Shell::Zsh => ZSH,
        Shell::Fish => FISH,
        _ => return None,
    };
    Some(script.replace("FUNCTION", &program.replace('-', "_")).replace("PROGRAM", program))
}
