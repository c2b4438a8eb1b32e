#!/bin/bash
# Deliberate mistakes in a copy of the sources: the simulator must find each one.
#
#   tests/mutations.sh              all of tests/mutations/
#   tests/mutations.sh NAME...      these
#   tests/mutations.sh --part K/N   every Nth, from the Kth on (K from 1)
#   tests/mutations.sh --check      only whether the texts that they change are there
#
# A mutation is a text: what is wrong in one line, `sim hsm` if it is not the HA simulator that must find it, `seeds N` (how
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

copy=$PWD/target/mutants
export CARGO_TARGET_DIR=$copy/target CARGO_INCREMENTAL=1
build() {
	# A mistake may leave something unused: warnings are shown only when it cannot be built at all.
	(cd "$copy/tree" && cargo build --quiet --profile sim -p coordinatool-sim) \
		2>"$copy/log" || { cat "$copy/log" >&2; exit 1; }
}

# Only what has changed is copied, so that little is built anew.
copy_if_changed() {
	if [[ -f $1 ]] && ! cmp -s "$1" "$copy/tree/$1"; then
		mkdir -p "$copy/tree/$(dirname "$1")"
		cp "$1" "$copy/tree/$1"
	fi
}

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

# Undoes a mutation.
restore() {
	sed -n 's/^file //p' "tests/mutations/$1" | sort -u | while IFS= read -r path; do copy_if_changed "$path"; done
}

# Changes a tree, or with `check` only looks whether that could be done.
apply() {
	perl -e '
		use strict;
		my ($mutation, $tree, $check) = @ARGV;
		open(my $in, "<", $mutation) or die "$mutation: $!\n";
		my ($file, $side, %text, %files);
		while (my $line = <$in>) {
			if ($line =~ /^file (\S+)$/ && !$side) { $file = "$tree/$1"; next }
			if ($line eq "<<<<\n") { $side = "old"; %text = (old => "", new => ""); next }
			if ($line eq "====\n" && $side) { $side = "new"; next }
			if ($line eq ">>>>\n" && $side) {
				$side = undef;
				$files{$file} //= do {
					open(my $source, "<", $file) or die "$file: $!\n";
					local $/;
					<$source>;
				};
				chomp(my $old = $text{old});
				chomp(my $new = $text{new});
				my $count = () = $files{$file} =~ /\Q$old\E/g;
				die "$mutation: the old text is $count times in $file\n" if $count != 1;
				$files{$file} =~ s/\Q$old\E/$new/;
				next;
			}
			$text{$side} .= $line if $side;
		}
		for my $file ($check ? () : keys %files) {
			open(my $target, ">", $file) or die "$file: $!\n";
			print $target $files{$file};
			close($target) or die "$file: $!\n";
		}
	' "$@"
}

# That a text is no longer there is said before any time is spent.
for name in "${names[@]}"; do apply "tests/mutations/$name" . check; done
[[ -z $check ]] || exit 0
copy_all
build

# Runs a simulator with a mistake in it. Fails if no seed finds it.
judge() {
	local name=$1 program=$2 mutation=tests/mutations/$1 seeds try simulator output found=0 first
	seeds=$(sed -n 's/^seeds \([0-9]*\)$/\1/p' "$mutation" | head -n 1)
	simulator=$(sed -n 's/^sim \([a-z]*\)$/\1/p' "$mutation" | head -n 1)
	try=$(sed -n 's/^try \([0-9]*\)$/\1/p' "$mutation" | head -n 1)
	output=$({
		"$program" "${simulator:-ha}" --seed "${try:-1}" --seeds 1 --once &&
			"$program" "${simulator:-ha}" --seeds "$seeds" --once
	} 2>&1) || found=$?
	first=$(grep -a -m 1 '^seed [0-9]*:' <<<"$output" || true)
	if ((found == 0)) || [[ -z $first ]]; then
		printf '%-32s %-7s %s\n' "$name" - "NOT FOUND in $seeds seeds: $(head -n 1 "$mutation")"
		return 1
	fi
	local number=${first#seed }
	printf '%-32s %-7s %.110s\n' "$name" "${number%%:*}" "${first#*: }"
}

missed=0 judging=""
settle() {
	[[ -z $judging ]] || wait "$judging" || missed=$((missed + 1))
	judging=""
}
printf '%-32s %-7s %s\n' mutation seed found
for name in "${names[@]}"; do
	# Much of a build keeps one processor busy: meanwhile the last one is judged.
	apply "tests/mutations/$name" "$copy/tree"
	build
	restore "$name"
	settle
	cp "$CARGO_TARGET_DIR/sim/coordinatool-sim" "$copy/mutant"
	judge "$name" "$copy/mutant" &
	judging=$!
done
settle
((missed == 0)) || { echo "$missed mutations were not found" >&2; exit 1; }
