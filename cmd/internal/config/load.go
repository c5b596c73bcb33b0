// Package config parses flags, environment variables and the YAML configuration file. [Node] holds
// all settings of "modmirror serve".
//
// Each setting is a flag, such as --data-dir. It can also be set with the variable
// MODMIRROR_DATA_DIR, or with the key data-dir in the file. A flag overrides the environment, which
// overrides the file. Only the entries of [Private] add up. A mistake in the file is reported with
// its line number, even if the setting is overridden:
//
//	config file modmirror.yaml:3: unknown setting "upstraem" (did you mean upstream?)
//
// [Private] and [Issuers] are structured settings, whose entries are written as YAML mappings.
//
// The subpackage runfile lets commands find a node that is running on this machine.
package config

import (
	"errors"
	"fmt"
	"os"
	"strings"

	"modmirror/mirror/base/textfile"

	"github.com/spf13/pflag"
)

// ErrUsage matches mistakes in the command line, the environment or the configuration file.
var ErrUsage = errors.New("see modmirror --help")

// Errorf returns an error that matches [ErrUsage], but whose message is only the formatted text.
func Errorf(format string, args ...any) error { return usageError{fmt.Sprintf(format, args...)} }

type usageError struct{ text string }

func (u usageError) Error() string        { return u.text }
func (u usageError) Is(target error) bool { return target == ErrUsage }

// FileFlag declares the flag that names the configuration file.
func FileFlag(fs *pflag.FlagSet) {
	fs.String("config", "", "read settings from this YAML `file`; its keys are the flag names of modmirror serve")
}

// Load sets the flags in fs that were not given on the command line. It reads the environment
// first, and then the --config file. declareAll must declare every flag that may appear in the
// file.
func Load(fs *pflag.FlagSet, declareAll func(*pflag.FlagSet)) error {
	if err := SetFromEnv(fs); err != nil {
		return err
	}
	if err := loadFile(fs, declareAll); err != nil {
		return err
	}
	return extendTrashKeep(fs)
}

func loadFile(fs *pflag.FlagSet, declareAll func(*pflag.FlagSet)) error {
	f := fs.Lookup("config")
	if f == nil || f.Value.String() == "" {
		return nil
	}

	data, err := textfile.Read(f.Value.String(), textfile.MaxSize)
	if errors.Is(err, os.ErrPermission) {
		return Errorf("config file: %v; run this command as root (sudo), or let this user read the file", err)
	}
	if err != nil {
		return Errorf("config file: %v", err)
	}

	if text, ok := setupText(fs, data); ok {
		return loadSetup(fs, declareAll, f.Value.String(), text)
	}
	return FromYAML(fs, declareAll, f.Value.String(), data)
}

// Variable returns the name of the environment variable for a flag, such as MODMIRROR_DATA_DIR for
// data-dir.
func Variable(flag string) string {
	return "MODMIRROR_" + strings.ToUpper(strings.ReplaceAll(flag, "-", "_"))
}

// Values that [Source] returns for a setting that came from neither the environment nor a file.
const (
	FromDefault = "default"
	FromFlag    = "flag"
	FromUnit    = "systemd unit"
)

const sourceKey = "modmirror-source"

// Source returns where the value of f came from: [FromDefault], [FromFlag], the name of an
// environment variable, or file:line.
func Source(f *pflag.Flag) string {
	if s := f.Annotations[sourceKey]; len(s) > 0 {
		return s[0]
	}
	if f.Changed {
		return FromFlag
	}
	return FromDefault
}

// SetSource records where the value of f came from.
func SetSource(f *pflag.Flag, source string) {
	if f.Annotations == nil {
		f.Annotations = map[string][]string{}
	}
	f.Annotations[sourceKey] = []string{source}
}

// SetFromEnv fills in unset flags from their MODMIRROR_ variables. It is the first step of [Load].
func SetFromEnv(fs *pflag.FlagSet) error {
	var errs []error
	fs.VisitAll(func(f *pflag.Flag) {
		v := os.Getenv(Variable(f.Name))
		_, accumulates := f.Value.(*Private)
		isOverridden := f.Changed && !accumulates
		if v == "" || isOverridden || f.Name == "help" {
			return
		}

		if !f.Changed {
			SetSource(f, Variable(f.Name))
		}
		if err := fs.Set(f.Name, v); err != nil {
			errs = append(errs, Errorf("%s=%q: %v", Variable(f.Name), v, ValueError(f, err)))
		}
	})
	return errors.Join(append(errs, refuseFormerVariables(fs))...)
}

// refuseFormerVariables returns an error if a peer certificate is set only by its former variable.
// Other unknown variables get a warning, but here a node would start with other credentials.
func refuseFormerVariables(fs *pflag.FlagSet) error {
	var errs []error
	for _, part := range []string{"ca", "cert", "key"} {
		former, f := Variable("tls-"+part), fs.Lookup("peer-"+part)
		if os.Getenv(former) != "" && f != nil && !f.Changed {
			errs = append(errs, Errorf("%s is no longer read: rename it to %s", former, Variable(f.Name)))
		}
	}
	return errors.Join(errs...)
}
