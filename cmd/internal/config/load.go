// Package config parses flags, environment variables and the YAML configuration file. [Node] holds
// all settings of "modmirror serve".
//
// Each setting is a flag, such as --data-dir. It can also be set with the variable
// MODMIRROR_DATA_DIR, or with the key data-dir in the file. A flag overrides the environment, which
// overrides the file. A mistake in the file is reported with its line number, even if the setting
// is overridden:
//
//	config file modmirror.yaml:3: unknown setting "upstraem" (did you mean upstream?)
//
// [Private] and [Issuers] are structured settings, whose entries are written as YAML mappings.
//
// The subpackage runfile lets commands find a node that is running on this machine.
package config

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"github.com/spf13/pflag"
	"go.yaml.in/yaml/v3"

	"modmirror/mirror/base/textfile"
)

// ErrUsage matches mistakes in the command line, the environment or the configuration file.
var ErrUsage = errors.New("see modmirror --help")

// Errorf returns an error that matches [ErrUsage], without adding that error's text.
func Errorf(format string, args ...any) error { return usageError{fmt.Sprintf(format, args...)} }

type usageError struct{ text string }

func (u usageError) Error() string        { return u.text }
func (u usageError) Is(target error) bool { return target == ErrUsage }

// FileFlag declares the flag that names the configuration file.
func FileFlag(fs *pflag.FlagSet) {
	fs.String("config", "", "read settings from this YAML `file`; its keys are the flag names of modmirror serve")
}

// Load sets the flags in fs that were not given on the command line. It reads the environment
// first, and then the --config file. The function argument declares every flag that may appear in
// the file.
func Load(fs *pflag.FlagSet, all func(*pflag.FlagSet)) error {
	if err := SetFromEnv(fs); err != nil {
		return err
	}

	f := fs.Lookup("config")
	if f == nil || f.Value.String() == "" {
		return nil
	}

	data, err := os.ReadFile(f.Value.String())
	if errors.Is(err, os.ErrPermission) {
		return Errorf("config file: %v; run this command as root (sudo), or let this user read the file", err)
	}
	if err != nil {
		return Errorf("config file: %v", err)
	}
	return FromYAML(fs, all, f.Value.String(), data)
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
		if v == "" || f.Changed || f.Name == "help" {
			return
		}

		if err := fs.Set(f.Name, v); err != nil {
			errs = append(errs, Errorf("%s=%q: %v", Variable(f.Name), v, ValueError(f, err)))
		}
		SetSource(f, Variable(f.Name))
	})
	return errors.Join(errs...)
}

// FromYAML sets flags from a configuration file. The function argument declares every flag that may
// appear as a key. Those that are not in fs belong to other commands and are skipped. A value is a
// scalar, a list for a repeatable flag, or a structure that a [nodeValue] parses.
func FromYAML(fs *pflag.FlagSet, all func(*pflag.FlagSet), file string, data []byte) error {
	text, err := textfile.Decode(data)
	if err != nil {
		return Errorf("config file %s:%v", file, err)
	}

	err = setFromText(fs, all, file, text)
	if err == nil {
		return nil
	}

	// A no-break space after a key leads to misleading errors, such as "more than one document". If
	// the file contains one, report that instead.
	if cause := textfile.CheckKeySpaces(text); cause != nil {
		return Errorf("config file %s:%v", file, cause)
	}
	return err
}

func setFromText(fs *pflag.FlagSet, all func(*pflag.FlagSet), file, text string) error {
	top, err := parseFile(file, text)
	if err != nil {
		return err
	}

	scratch := pflag.NewFlagSet("", pflag.ContinueOnError)
	all(scratch)
	Typed(scratch)

	seen := make(map[string]int)
	for i := 0; i < len(top.Content); i += 2 {
		key, value := top.Content[i], top.Content[i+1]
		name := cmp.Or(newNames[key.Value], key.Value)
		if first, ok := seen[name]; ok {
			return Errorf("config file %s:%d: %q is already set in line %d", file, key.Line, key.Value, first)
		}
		seen[name] = key.Line

		if scratch.Lookup(key.Value) != nil && fs.Lookup(key.Value) == nil {
			continue
		}
		if err := checkPlain(value); err != nil {
			return fileError(file, key, err)
		}

		// Check the value on scratch flags, so that a mistake is reported even if it is overridden.
		if err := setFromNode(scratch, key.Value, value); err != nil {
			return fileError(file, key, err)
		}

		source := fmt.Sprintf("%s:%d", file, key.Line)
		if f := fs.Lookup(key.Value); f.Changed {
			// A flag or variable normally overrides the file. Refuse that for structured entries,
			// because dropping the "private" entries would make their modules public.
			if hasMappings(value) && Source(f) != source {
				return fileError(file, key,
					fmt.Errorf("%s: --%[1]s or %s is set, and would replace all these entries; write its patterns into this list, and unset it",
						key.Value, Variable(key.Value)))
			}
			continue
		}

		if err := setFromNode(fs, key.Value, value); err != nil {
			return fileError(file, key, err)
		}
		SetSource(fs.Lookup(key.Value), source)
	}
	return nil
}

// parseFile returns the mapping of settings in a configuration file.
func parseFile(file, text string) (*yaml.Node, error) {
	var doc yaml.Node
	dec := yaml.NewDecoder(strings.NewReader(text))
	switch err := dec.Decode(&doc); {
	case errors.Is(err, io.EOF), err == nil && doc.Content[0].ShortTag() == nullTag:
		// An empty file is probably truncated or unfinished. Falling back to the defaults would
		// leak private module names to the upstream.
		return nil, Errorf("config file %s: there are no settings in it; add settings, or write {} to use the defaults",
			file)
	case err != nil:
		return nil, Errorf("config file %s: %s", file, textfile.ExplainYAML(err, text))
	}
	if err := dec.Decode(new(yaml.Node)); !errors.Is(err, io.EOF) {
		return nil, Errorf("config file %s: more than one document; remove the --- between the settings", file)
	}

	top := doc.Content[0]
	if top.Kind != yaml.MappingNode {
		return nil, Errorf("config file %s:%d: expected settings as `name: value`", file, top.Line)
	}
	return top, nil
}

// hasMappings reports whether value is a YAML list that contains a mapping. Such a value cannot be
// expressed with a flag or an environment variable.
func hasMappings(value *yaml.Node) bool {
	return value.Kind == yaml.SequenceNode && slices.ContainsFunc(value.Content, func(n *yaml.Node) bool {
		return n.Kind == yaml.MappingNode
	})
}

const nullTag = "!!null"

func setFromNode(fs *pflag.FlagSet, name string, value *yaml.Node) error {
	f := fs.Lookup(name)
	if name == "config" || name == "help" {
		return fmt.Errorf("unknown setting %q: it is a flag only", name)
	}
	if f == nil {
		return fmt.Errorf("unknown setting %q%s", name, Suggest(name, Names(fs, "")))
	}

	if v, ok := f.Value.(nodeValue); ok && (value.Kind == yaml.MappingNode || value.Kind == yaml.SequenceNode) {
		f.Changed = true
		return v.SetNode(value)
	}

	var text string
	switch list, isList := f.Value.(pflag.SliceValue); {
	case value.Kind == yaml.ScalarNode:
		text = value.Value
	case value.Kind == yaml.SequenceNode && isList:
		var items []string
		for _, n := range value.Content {
			if n.Kind != yaml.ScalarNode || n.Tag == nullTag {
				return fmt.Errorf("%s: expected a list of plain values", name)
			}
			items = append(items, n.Value)
		}
		f.Changed = true
		return list.Replace(items)
	case name == "upstream" && value.Kind == yaml.SequenceNode:
		return fmt.Errorf("%s: expected a plain value; separate the URLs with commas, as in GOPROXY", name)
	default:
		return fmt.Errorf("%s: expected a plain value, not a list or `key: value`", name)
	}

	if value.Tag == nullTag {
		return fmt.Errorf("%s: there is no value; leave the setting out for its default", name)
	}
	if f.Value.Type() == "bool" && !isBool(value) {
		return fmt.Errorf("%s: %q: want true or false", name, text)
	}

	if err := fs.Set(name, text); err != nil {
		return fmt.Errorf("%s: %q: %v", name, text, ValueError(f, err))
	}
	return nil
}
