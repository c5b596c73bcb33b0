package config

import (
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/pflag"

	"modmirror/cmd/internal/config/runfile"
	"modmirror/mirror/base/textfile"
)

// FromSetup is the [Source] of the settings that follow from a directory of "modmirror init".
const FromSetup = "setup directory"

// These are annotations of the flag --config.
const (
	forInstallKey = "modmirror-for-install"
	setupKey      = "modmirror-setup" // Setup.Dir, and then Setup.First
)

// Setup describes the setup directory from which a node runs without "modmirror install".
type Setup struct {
	Dir   string // empty if the node runs from none
	First string // the address in "join", if that lists only the machine that creates the cluster
}

// SetupOf returns the setup directory that [Load] has found for the flags of a node.
func SetupOf(fs *pflag.FlagSet) Setup {
	if s := fs.Lookup("config").Annotations[setupKey]; s != nil {
		return Setup{Dir: s[0], First: s[1]}
	}
	return Setup{}
}

// ForInstall makes [Load] read a setup directory's file as it will be installed.
func ForInstall(fs *pflag.FlagSet) {
	_ = fs.SetAnnotation("config", forInstallKey, []string{"true"}) // cannot fail: the flag exists
}

// IsReadForInstall reports whether [Load] has read a setup directory's file as it will be installed.
func IsReadForInstall(fs *pflag.FlagSet) bool {
	f := fs.Lookup("config")
	file := f.Value.String()
	hasSetupFiles := existsBeside(file, TokenName) && existsBeside(file, "policy.yaml")
	hasSetupToken := Source(fs.Lookup("cluster-token-file")) == FromSetup
	return f.Annotations[forInstallKey] != nil && !isInstalled(file) && (hasSetupFiles || hasSetupToken)
}

// setupText returns the text of the --config file, if the node is to run from a setup directory.
// A node that is given other credentials, such as that of the systemd unit, takes the file as it is.
func setupText(fs *pflag.FlagSet, data []byte) (text string, ok bool) {
	f := fs.Lookup("config")
	file := f.Value.String()
	if f.Annotations[forInstallKey] != nil || isInstalled(file) || !existsBeside(file, TokenName) {
		return "", false
	}
	if fs.Changed("cluster-token-file") || fs.Changed("peer-cert") {
		return "", false
	}

	text, err := textfile.Decode(data)
	return text, err == nil && needsSecretsBeside(fs, file, data)
}

func isInstalled(file string) bool { return runfile.SameFile(file, SystemUnit.Config) }

// needsSecretsBeside reports whether a node can start only with the secrets beside its configuration
// file: the settings lack a cluster token, or name a file that is not installed in /etc/modmirror.
func needsSecretsBeside(fs *pflag.FlagSet, file string, data []byte) bool {
	var c Node
	all := pflag.NewFlagSet("", pflag.ContinueOnError)
	c.Flags(all)
	_ = FromYAML(all, new(Node).Flags, file, data) // the caller reports mistakes

	hasCredentials := c.Cluster.TokenFile != "" || !c.Cluster.TLS.IsZero()
	// The first machine of a directory from "modmirror init" can have peers without any "join".
	mayHavePeers := len(c.Cluster.Join) > 0 || fs.Changed("join") || existsBeside(file, "policy.yaml")
	if mayHavePeers && !hasCredentials {
		return true
	}

	return slices.ContainsFunc(append(c.Files(), c.Cluster.TokenFile), func(secret string) bool {
		name, isInEtc := strings.CutPrefix(secret, path.Dir(SystemUnit.Config)+"/")
		_, err := os.Stat(secret)
		return isInEtc && err != nil && existsBeside(file, name)
	})
}

func existsBeside(file, name string) bool {
	_, err := os.Stat(filepath.Join(filepath.Dir(file), name))
	return err == nil
}

// loadSetup loads the file of a setup directory, with the secrets that lie beside it.
func loadSetup(fs *pflag.FlagSet, declareAll func(*pflag.FlagSet), file, text string) error {
	dir, err := filepath.Abs(filepath.Dir(file))
	if err != nil {
		return err
	}

	_ = fs.SetAnnotation("config", setupKey, []string{dir, ""}) // cannot fail: the flag exists
	joinIsSet := fs.Changed("join")
	text = strings.ReplaceAll(text, path.Dir(SystemUnit.Config)+"/", filepath.ToSlash(dir)+"/")
	if err := FromYAML(fs, declareAll, file, []byte(text)); err != nil || fs.Changed("peer-cert") {
		return err
	}

	implied := func(name string, values ...string) runfile.Setting {
		return runfile.Setting{Name: name, Values: values, Source: FromSetup}
	}
	settings := []runfile.Setting{implied("cluster-token-file", filepath.Join(dir, TokenName))}

	// "modmirror install" writes cluster-id. A node must then join that cluster, and not create one.
	if fs.Lookup("bootstrap-expect") == nil || joinIsSet || existsBeside(file, "cluster-id") {
		return Apply(fs, settings, "")
	}

	if join, ok := fs.Lookup("join").Value.(pflag.SliceValue); ok {
		switch n := len(join.GetSlice()); n {
		case 1:
			_ = fs.SetAnnotation("config", setupKey, []string{dir, join.GetSlice()[0]})
			if err := join.Replace(nil); err != nil {
				return err
			}
		case 3, 5:
			settings = append(settings, implied("bootstrap-expect", strconv.Itoa(n)))
		}
	}
	return Apply(fs, settings, "")
}
