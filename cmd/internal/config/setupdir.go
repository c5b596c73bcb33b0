package config

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/spf13/pflag"

	"modmirror/cmd/internal/config/runfile"
	"modmirror/mirror/base/textfile"
)

// FromSetup is the [Source] of the settings that follow from a directory of "modmirror init".
const FromSetup = "setup directory"

const forInstallKey = "modmirror-for-install"

// ForInstall makes [Load] read a setup directory's file as it will be installed.
func ForInstall(fs *pflag.FlagSet) {
	_ = fs.SetAnnotation("config", forInstallKey, []string{"true"}) // cannot fail: the flag exists
}

// setupText returns the text of the --config file, if the node is to run from a setup directory.
// A node that is given other credentials, such as that of the systemd unit, takes the file as it is.
func setupText(fs *pflag.FlagSet, data []byte) (text string, ok bool) {
	f := fs.Lookup("config")
	file := f.Value.String()
	if f.Annotations[forInstallKey] != nil || file == SystemUnit.Config {
		return "", false
	}
	if fs.Changed("cluster-token-file") || fs.Changed("peer-cert") {
		return "", false
	}

	text, err := textfile.Decode(data)
	isFromInit := strings.Contains(text, `from "modmirror init"`) && !strings.Contains(text, `from "modmirror install"`)
	return text, err == nil && isFromInit && existsBeside(file, TokenName)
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

	joinIsSet := fs.Changed("join")
	text = strings.ReplaceAll(text, filepath.Dir(SystemUnit.Config)+"/", dir+"/")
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
			if err := join.Replace(nil); err != nil {
				return err
			}
		case 3, 5:
			settings = append(settings, implied("bootstrap-expect", strconv.Itoa(n)))
		}
	}
	return Apply(fs, settings, "")
}
