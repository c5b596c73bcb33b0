package config

import (
	"errors"
	"fmt"
	"regexp"
	"strings"

	"github.com/spf13/pflag"
)

// warner is a flag value that can detect input that is valid but probably unintended. Such input
// cannot be rejected, because earlier releases accepted it.
type warner interface {
	// Warnings returns a remark for each likely mistake.
	Warnings() []string
}

// needs records dependencies between settings. The setting in each key has no effect unless the
// setting in the value is also given.
var needs = map[string]string{"keep-recent": "max-size", "follow-limit": "follow"}

// trap describes values of a setting that are valid, but usually a mistake.
type trap struct {
	// form matches the suspicious values. It is applied to the output of the flag's String method.
	form   func() *regexp.Regexp
	remark string
}

var minutesForMonths = trap{lazyRegexp(`^([1-9]|1[0-2])m0s$`), "the unit m means minutes; for months, write mo"}

var traps = map[string]trap{
	"scrub-every": minutesForMonths,
	"trash-keep":  minutesForMonths,
	"low-disk":    {lazyRegexp(`^[6-9]\d(\.\d+)?%$`), "this is the free part of the disk, not the used one"},
	"upstream": {lazyRegexp(`[^,|\s][\s;]+\w+://|(^|[,|])\s*(off|direct)\s*[,|].*://`),
		"a URL in the list is never asked; separate URLs with commas, and put direct or off last"},
}

// Warnings returns a warning for each valid setting that is probably a mistake.
func Warnings(fs *pflag.FlagSet) (warnings []string) {
	fs.VisitAll(func(f *pflag.Flag) {
		if !f.Changed || newNames[f.Name] != "" {
			return
		}

		var remarks []string
		switch v := f.Value.(type) {
		case warner:
			remarks = v.Warnings()
		case pflag.SliceValue:
			for _, item := range v.GetSlice() {
				remarks = append(remarks, textWarnings(item)...)
				if secondURL().MatchString(item) {
					remarks = append(remarks, "an item has several URLs; write one in each item of the list")
				}
			}
		default:
			remarks = textWarnings(v.String())
		}

		if doubt := traps[f.Name]; doubt.form != nil && doubt.form().MatchString(f.Value.String()) {
			remarks = append(remarks, doubt.remark)
		}
		other := fs.Lookup(needs[f.Name])
		if other != nil && other.Value.String() == other.DefValue && f.Value.String() != f.DefValue {
			remarks = append(remarks, "it has no effect without --"+other.Name)
		}

		for _, remark := range remarks {
			warnings = append(warnings, fmt.Sprintf("--%s%s: %s", f.Name, sourceNote(f), remark))
		}
	})
	return warnings
}

var (
	unexpanded = lazyRegexp(`^~[\w.-]*/|\$\{\w+\}|\$\([A-Z_]+\)|(^|/)\$[A-Z_]+(/|$)`)
	quoted     = lazyRegexp(`^["'“‘].*["'”’]$`)
	secondURL  = lazyRegexp(`://.*[, ][a-z+]+://`)
)

// textWarnings returns warnings about likely mistakes in a setting's value. The warnings never
// quote the value, because it may be a URL that contains a password.
func textWarnings(text string) []string {
	switch {
	case unexpanded().MatchString(text):
		return []string{"~ and variables are not expanded here; write the value in full"}
	case quoted().MatchString(text):
		return []string{"the quotes are part of the value; remove them"}
	case text != strings.TrimSpace(text):
		return []string{"the value begins or ends with a space or a line break; remove it"}
	}
	return nil
}

func sourceNote(f *pflag.Flag) string {
	if source := Source(f); source != FromFlag && source != FromDefault {
		return " (from " + source + ")"
	}
	return ""
}

var flagName = lazyRegexp(`--[a-z][a-z-]*`)

// Locate annotates a usage error with where the flag that it mentions was set, such as an
// environment variable or a line of the configuration file.
func Locate(fs *pflag.FlagSet, err error) error {
	if !errors.Is(err, ErrUsage) {
		return err
	}
	for _, name := range flagName().FindAllString(err.Error(), -1) {
		if f := fs.Lookup(name[2:]); f != nil && sourceNote(f) != "" {
			return Errorf("%v (%s is set by %s)", err, name, Source(f))
		}
	}
	return err
}
