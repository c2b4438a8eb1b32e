#!/bin/bash
# Deliberate mistakes in a copy of the sources: the simulator must find each one.
#
#   tests/mutations.sh              all of tests/mutations/
#   tests/mutations.sh NAME...      these
#   tests/mutations.sh --part K/N   every Nth, from the Kth on (K from 1)
#   tests/mutations.sh --check      only whether the texts that they change are there
#
# A mutation is a text: what is wrong in one line, `sim hsm` or `sim jobs` if it is not `ha` that must find it, `seeds N` (how
# many seeds may be needed), `try N` (a seed that has found it: the others are run only if it does so no more), then changes:
# `file PATH`, `<<<<`, the old text, `====`, the new text, `>>>>`. The old text must be there exactly once.
set -euo pipefail
cd "$(dirname "$0")/.."

names=() check=""
if [[ ${1:-} == --check ]]; then
	check=yes
	shift
fi
if [[ ${1:-} == --part ]]; then
	part=${2%/*} parts=${2#*/} number=0
	for path in tests/mutations/*; do
		((number % parts == part - 1)) && names+=("${path##*/}")
		number=$((number + 1))
	done
elif (($#)); then
	names=("$@")
else
	for path in tests/mutations/*; do names+=("${path##*/}"); done
fi

# That a text is no longer there is said before any time is spent.
tests/mutate.pl check . "${names[@]}"
[[ -z $check ]] || exit 0

copy=$PWD/target/mutants
# Other people's crates as tests/simulators.sh has built them.
if [[ ! -d $copy && -d target/sim ]]; then
	mkdir -p "$copy/target"
	cp -a target/sim "$copy/target"
fi
export CARGO_TARGET_DIR=$copy/target CARGO_INCREMENTAL=1

# Makes the copy equal to the sources. Only what differs is copied, so that little is built anew.
copy_all() {
	mkdir -p "$copy/tree"
	git ls-files -z | tree=$copy/tree perl -0 -MFile::Basename -MFile::Compare -MFile::Copy -MFile::Path=make_path -ne '
		chomp;
		my $to = "$ENV{tree}/$_";
		next if !-f $_ || -f $to && compare($_, $to) == 0;
		make_path(dirname($to));
		copy($_, $to) or die "$to: $!\n";
	'
	# What has been moved since must not be there twice.
	(cd "$copy/tree" && find . -type f -print0) | while IFS= read -r -d '' path; do
		[[ -f $path ]] || rm "$copy/tree/$path"
	done
}

build() { # OPTIMIZATION
	local package options=()
	for package in coordinatool coordinatool-sim lustre-sim; do
		options+=("--config=profile.sim.package.$package."{opt-level="$1",codegen-units=256})
	done
	# A mistake may leave something unused: warnings are shown only when it cannot be built at all.
	(cd "$copy/tree" && cargo build --quiet --profile sim -p coordinatool-sim "${options[@]}") \
		2>"$copy/log" || { cat "$copy/log" >&2; return 1; }
}

setting() { sed -n "s/^$2 \([a-z0-9]*\)\$/\1/p" "tests/mutations/$1" | head -n 1; } # NAME KEY

# Runs the simulator that was built last. Fails if no seed finds the mistake.
judge() { # NAME try|seeds
	local simulator number output first seeds
	simulator=$(setting "$1" sim) number=$(setting "$1" "$2")
	seeds=(--seeds "$number")
	[[ $2 == seeds ]] || seeds=(--seed "${number:-1}" --seeds 1)
	output=$(COORDINATOOL_MUTATION=$1 "$CARGO_TARGET_DIR/sim/coordinatool-sim" "${simulator:-ha}" "${seeds[@]}" --once 2>&1) &&
		return 1
	first=$(grep -a -m 1 '^seed [0-9]*:' <<<"$output") || return 1
	number=${first#seed }
	printf '%-32s %-7s %.110s\n' "$1" "${number%%:*}" "${first#*: }"
}

# Leaves in `names` those that are not found. One build has all mistakes that can be switched on; each other takes its own.
search() { # try|seeds OPTIMIZATION
	local name switched alone=() missed=()
	copy_all
	switched=$(tests/mutate.pl switch "$copy/tree" "${names[@]}")
	if [[ -n $switched ]] && ! build "$2"; then
		echo "The mistakes cannot be built together: each is built alone." >&2
		switched=""
	fi
	for name in "${names[@]}"; do
		if grep -qxF "$name" <<<"$switched"; then
			judge "$name" "$1" || missed+=("$name")
		else
			alone+=("$name")
		fi
	done
	for name in "${alone[@]}"; do
		copy_all
		tests/mutate.pl apply "$copy/tree" "$name"
		build "$2"
		judge "$name" "$1" || missed+=("$name")
	done
	names=("${missed[@]}")
}

printf '%-32s %-7s %s\n' mutation seed found
# One seed for each is not worth the optimizer's time; thousands are.
search try 0
((${#names[@]})) || exit 0
echo "These need another seed behind \`try\`:"
search seeds 1
for name in "${names[@]}"; do
	printf '%-32s %-7s %s\n' "$name" - "NOT FOUND in $(setting "$name" seeds) seeds: $(head -n 1 "tests/mutations/$name")"
done
((${#names[@]} == 0)) || { echo "${#names[@]} mutations were not found" >&2; exit 1; }
