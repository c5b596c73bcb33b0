package config

import "github.com/spf13/pflag"

// newNames maps the old name of each renamed setting to its current name.
var newNames = map[string]string{"tls-ca": "peer-ca", "tls-cert": "peer-cert", "tls-key": "peer-key"}

// NotForHTTPS is a hint that is appended to errors about --peer-ca, --peer-cert and --peer-key.
const NotForHTTPS = "--peer-cert (or --tls-cert) is for the internal port between nodes; " +
	"for HTTPS, set --listen-cert and --listen-key"

// addOldNames declares a hidden alias under the old name of each renamed flag in fs. The alias
// shares the flag's value and [Source], so the command line overrides the environment and the
// configuration file regardless of which name each uses.
func addOldNames(fs *pflag.FlagSet) {
	for oldName, name := range newNames {
		f := fs.Lookup(name)
		if f == nil || fs.Lookup(oldName) != nil {
			continue
		}

		if f.Annotations == nil {
			f.Annotations = map[string][]string{}
		}
		old := &pflag.Flag{Name: oldName, Usage: "same as --" + name, Hidden: true, Annotations: f.Annotations}
		shared := f.Value
		old.Value = aliasValue{Value: shared, other: f}
		f.Value = aliasValue{Value: shared, other: old}
		fs.AddFlag(old)
	}
}

// aliasValue is the value of a setting with two names. Setting it under one name marks the flag
// with the other name as changed too.
type aliasValue struct {
	pflag.Value
	other *pflag.Flag
}

func (t aliasValue) Set(text string) error {
	err := t.Value.Set(text)
	t.other.Changed = true
	return err
}
