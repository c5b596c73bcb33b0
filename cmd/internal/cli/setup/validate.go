package setup

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"modmirror/cmd/internal/config"
)

// SettingsFile returns the configuration file in a setup directory.
func SettingsFile(dir string) string { return filepath.Join(dir, settingsName) }

// IsSettingsFile reports whether a configuration file, which has the settings c, is in a setup
// directory. Such a file names a cluster but no credential for it, which the systemd unit adds.
func IsSettingsFile(file string, c *config.Node) bool {
	if filepath.Base(file) != settingsName || file == config.SystemUnit.Config {
		return false
	}
	if len(c.Cluster.Join) == 0 || c.Cluster.TokenFile != "" || !c.Cluster.TLS.IsZero() {
		return false
	}

	dir := filepath.Dir(file)
	_, policyErr := os.Stat(filepath.Join(dir, policyName))
	return hasToken(dir) || policyErr == nil
}

// Validate checks a setup directory as "modmirror install" does. It returns the warnings that do
// not come from the settings. A directory without a cluster token counts as a copy without secrets,
// as in a git repository.
func Validate(dir string) (warnings []string, _ error) {
	read := readDirectory
	if !hasToken(dir) {
		read = readWithoutSecrets
		warnings = append(warnings, dir+" has no "+config.TokenName+", so only the settings and the policy are checked; "+
			"modmirror install also needs the secrets")
	}

	d, err := read(dir)
	if err != nil {
		return nil, config.Errorf("%v", err)
	}

	if err := d.checkLayout(); err != nil { // a node can still run from the directory itself
		warnings = append(warnings, err.Error())
	}
	if d.policy != nil {
		for _, warning := range d.policy.Warnings {
			warnings = append(warnings, d.file(policyName)+": "+warning)
		}
	}
	return warnings, nil
}

func hasToken(dir string) bool {
	_, err := os.Stat(filepath.Join(dir, config.TokenName))
	return !errors.Is(err, fs.ErrNotExist)
}
