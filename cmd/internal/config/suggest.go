package config

import (
	"errors"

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
