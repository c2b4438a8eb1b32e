#!/usr/bin/perl
# Puts mistakes of tests/mutations into a tree, for tests/mutations.sh, which describes their format.
#
#   mutate.pl check TREE NAME...    only looks whether the texts that they change are there
#   mutate.pl apply TREE NAME       makes the changes of one
#   mutate.pl switch TREE NAME...   puts in all that change only bodies of functions, and prints their names. Such a
#                                   function runs a changed copy of its body if $COORDINATOOL_MUTATION is that name.
use strict;
use warnings;

my ($mode, $tree, @names) = @ARGV;

sub slurp {
	open(my $in, "<", $_[0]) or die "$_[0]: $!\n";
	local $/;
	return scalar <$in>;
}

sub store {
	my ($file, $text) = @_;
	open(my $out, ">", "$tree/$file") or die "$file: $!\n";
	print $out $text;
	close($out) or die "$file: $!\n";
}

# The files that a mutation changes, each with its new text.
sub changed {
	my $mutation = "tests/mutations/$_[0]";
	my ($text, $file, %files) = slurp($mutation);
	while ($text =~ /^file (\S+)$|^<<<<\n(.*?)^====\n(.*?)^>>>>$/msg) {
		if (defined $1) { $file = $1; next }
		chomp(my ($old, $new) = ($2, $3));
		$files{$file} //= slurp("$tree/$file");
		my $count = () = $files{$file} =~ /\Q$old\E/g;
		die "$mutation: the old text is $count times in $file\n" if $count != 1;
		$files{$file} =~ s/\Q$old\E/$new/;
	}
	return %files;
}

# A source as rustfmt lays it out, in pieces. Those with an odd index are bodies of functions that can have two: not of one
# that is `const`, or returns a type without a name.
sub pieces {
	my ($text, $from, @pieces) = ($_[0], 0);
	while ($text =~ /^( *)(?:pub(?:\([^)]*\))? )?fn ((?:(?![;}]\n).)*?)\{\n(.*?)^\1\}$/msg) {
		my ($head, $body, $start, $end) = ($2, $3, $-[3], $+[3]);
		next if $head =~ /->.*\bimpl\b/s;
		push @pieces, substr($text, $from, $start - $from), $body;
		$from = $end;
	}
	return @pieces, substr($text, $from);
}

# File, index and new text of each body that a mutation changes. Nothing if it changes anything else.
sub bodies {
	my %files = changed($_[0]);
	my @bodies;
	for my $file (keys %files) {
		my @old = pieces(slurp("$tree/$file"));
		my @new = pieces($files{$file});
		return if $file !~ m{^src/} || @old != @new;
		for my $index (grep { $old[$_] ne $new[$_] } 0 .. $#old) {
			return if $index % 2 == 0;
			push @bodies, [$file, $index, $new[$index]];
		}
	}
	return @bodies;
}

if ($mode eq "check") {
	changed($_) for @names;
} elsif ($mode eq "apply") {
	my %files = changed($names[0]);
	store($_, $files{$_}) for keys %files;
} else {
	my %pieces;
	for my $name (@names) {
		my @bodies = bodies($name) or next;
		for (@bodies) {
			my ($file, $index, $body) = @$_;
			$pieces{$file} //= [pieces(slurp("$tree/$file"))];
			$pieces{$file}[$index] = "if *crate::MUTATION == \"$name\" {\n$body} else {\n$pieces{$file}[$index]}\n";
		}
		print "$name\n";
	}
	store($_, join("", @{ $pieces{$_} })) for keys %pieces;
	store("src/lib.rs", slurp("$tree/src/lib.rs") . <<'END');
static MUTATION: std::sync::LazyLock<String> =
    std::sync::LazyLock::new(|| std::env::var("COORDINATOOL_MUTATION").unwrap_or_default());
END
}
