package config

import (
	"errors"
	"strings"

	"github.com/spf13/pflag"
)

// ValueError turns an error from parsing a flag's value into a message for users, without Go
// function names such as strconv.ParseInt. It omits the flag's name, because the value may come
// from an environment variable or a configuration file.
func ValueError(f *pflag.Flag, err error) error {
	switch f.Value.Type() {
	case "int", "int64":
		return errors.New("want a whole number")
	case "bool":
		return errors.New("want true or false")
	}
	if e, ok := errors.AsType[*pflag.InvalidValueError](err); ok {
		return e.Unwrap()
	}
	return err
}

// Names returns the names of the visible flags in fs, with prefix prepended to each.
func Names(fs *pflag.FlagSet, prefix string) (names []string) {
	fs.VisitAll(func(f *pflag.Flag) {
		if !f.Hidden {
			names = append(names, prefix+f.Name)
		}
	})
	return names
}

// Suggest returns " (did you mean NAME?)" for a mistyped word, or "" if no name is close.
func Suggest(word string, names []string) string {
	var best string
	bestDistance := min(3, len(word)/2+1) // a name must be closer than this to be suggested
	for _, name := range names {
		if len(word) > len(name)+bestDistance {
			continue
		}
		if d := distance(strings.ToLower(word), strings.ToLower(name)); d < bestDistance {
			best, bestDistance = name, d
		}
	}

	if best == "" {
		return ""
	}
	return " (did you mean " + best + "?)"
}

// distance returns the Levenshtein distance between a and b, comparing bytes rather than runes.
func distance(a, b string) int {
	row := make([]int, len(b)+1)
	for j := range row {
		row[j] = j
	}

	for i := range len(a) {
		diagonal := row[0]
		row[0]++
		for j := range len(b) {
			substitution := diagonal
			if a[i] != b[j] {
				substitution++
			}
			insertion := row[j] + 1
			deletion := row[j+1] + 1

			diagonal = row[j+1]
			row[j+1] = min(substitution, insertion, deletion)
		}
	}
	return row[len(b)]
}
