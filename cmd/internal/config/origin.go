package config

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"modmirror/cmd/internal/config/runfile"
	"modmirror/mirror/base/report/logqueue"
)

// Reloadable has the settings that a running node can change. [Origin.Read] copies their fields.
var Reloadable = []string{"private", "oidc", "own-sumdb-key-file", "own-sumdb-witness", "log-level"}

// readAtStart has the settings whose files a node reads only when it starts.
var readAtStart = []string{"cluster-token-file", "bucket-ca-file"}

// Origin is where the settings of a running node came from, so that the node can read them again.
type Origin struct {
	Level   slog.LevelVar   // level of the node's log
	Log     *logqueue.Queue // queue for the lines to standard error; may be nil
	Signals <-chan struct{} // has an element after a SIGHUP; may be nil

	fixed   []runfile.Setting // flags and variables, which do not change while a process runs
	started map[string]string // the result of [fingerprints] at the node's start
}

// NewOrigin returns the origin of the flags of serve in fs, after [Load] has set them.
func NewOrigin(fs *pflag.FlagSet) *Origin {
	o := &Origin{started: fingerprints(fs)}
	fs.VisitAll(func(f *pflag.Flag) {
		s := SettingOf(f)
		if s.Source == FromDefault && f.Value.String() != f.DefValue { // an argument of the command has set it
			s.Source = FromFlag
		}
		if s.Source == FromFlag || s.Source == Variable(f.Name) {
			o.fixed = append(o.fixed, s)
		}
	})
	return o
}

// SettingOf returns the value of f in the form that [Apply] takes.
func SettingOf(f *pflag.Flag) runfile.Setting {
	s := runfile.Setting{Name: f.Name, Values: []string{f.Value.String()}, Source: Source(f)}
	if list, ok := f.Value.(pflag.SliceValue); ok {
		s.Values = slices.Clone(list.GetSlice())
	}
	return s
}

// fingerprints returns a text for each setting that a reload cannot apply. If the text changes, the
// node needs a restart.
func fingerprints(fs *pflag.FlagSet) map[string]string {
	all := map[string]string{}
	fs.VisitAll(func(f *pflag.Flag) {
		// A running member has found its cluster, so a new --join can wait for the next start.
		if !slices.Contains(Reloadable, f.Name) && f.Name != "join" && newNames[f.Name] == "" {
			all[f.Name] = f.Value.String()
		}
	})

	for _, name := range readAtStart {
		if info, err := os.Stat(all[name]); err == nil && info.Mode().IsRegular() { // a pipe can be read only once
			data, _ := os.ReadFile(all[name]) // the node reports an unreadable file when it starts
			all[name] += fmt.Sprintf(" %x", sha256.Sum256(data))
		}
	}
	return all
}

// Apply sets the flags of fs that are not set yet. It skips settings that fs lacks. note is added to
// their sources.
func Apply(fs *pflag.FlagSet, settings []runfile.Setting, note string) error {
	for _, s := range settings {
		f := fs.Lookup(s.Name)
		if f == nil || f.Changed {
			continue
		}

		var err error
		if list, ok := f.Value.(pflag.SliceValue); ok {
			err = list.Replace(slices.Clone(s.Values))
		} else if value := strings.Join(s.Values, ""); value != f.Value.String() {
			err = f.Value.Set(value)
		}
		if err != nil {
			return Errorf("--%s (%s): %v", s.Name, s.Source+note, err)
		}

		f.Changed = true
		if source := s.Source + note; source != FromFlag {
			SetSource(f, source)
		}
	}
	return nil
}

// Reread is the result of reading the settings of a running node again.
type Reread struct {
	Node    Node       // the running settings, with the new values of [Reloadable]
	Level   slog.Level // Node.LogLevel, parsed
	Restart []string   // the other settings that differ from those at the start, sorted

	flags *pflag.FlagSet
}

// Read reads the configuration file again. It fails if the node could not start with it.
func (o *Origin) Read(running Node) (*Reread, error) {
	c := Node{Build: running.Build}
	fs := pflag.NewFlagSet("", pflag.ContinueOnError)
	c.Flags(fs)
	if err := Apply(fs, o.fixed, ""); err != nil {
		return nil, err
	}

	file := fs.Lookup("config").Value.String()
	if info, err := os.Stat(file); err == nil && !info.Mode().IsRegular() { // reading a pipe could block
		return nil, Errorf("config file %s: only a regular file can be read again; restart the node", file)
	}
	if err := Load(fs, new(Node).Flags); err != nil {
		return nil, err
	}

	r := &Reread{Node: running, flags: fs}
	now := fingerprints(fs)
	for _, name := range slices.Sorted(maps.Keys(now)) {
		if now[name] != o.started[name] {
			r.Restart = append(r.Restart, name)
		}
	}
	if err := c.Check(); err != nil {
		return nil, r.Locate(err)
	}

	r.Node.Private = c.Private
	r.Node.Access.OIDC = c.Access.OIDC
	r.Node.OwnSumDB = c.OwnSumDB
	r.Node.LogLevel = c.LogLevel
	r.Level, _ = ParseLevel(c.LogLevel) // Check has parsed it
	return r, r.Locate(r.Node.Validate())
}

// Locate is the function [Locate] for the settings that were read.
func (r *Reread) Locate(err error) error { return Locate(r.flags, err) }

// Warnings is the function [Warnings] for the settings that were read.
func (r *Reread) Warnings() []string { return Warnings(r.flags) }

// Check is Validate with the further checks of a node's start that need no network.
func (c *Node) Check() error {
	_, levelErr := ParseLevel(c.LogLevel)
	_, formatErr := LoggerAt(nil, c.LogFormat, nil)
	_, databaseErr := ParseDatabases(c.SumDB)
	return cmp.Or(c.Cluster.IgnoreEmptyToken(), c.Validate(), levelErr, formatErr, databaseErr)
}

// Variables that change how a node reaches other hosts. The values of secretVariables stay in the
// node: they are secrets, or name files with secrets.
var (
	networkVariables = []string{"HTTPS_PROXY", "https_proxy", "HTTP_PROXY", "http_proxy", "NO_PROXY", "no_proxy",
		"SSL_CERT_FILE", "SSL_CERT_DIR", "GOPROXY",
		"AWS_REGION", "AWS_DEFAULT_REGION", "AWS_ENDPOINT_URL", "AWS_ENDPOINT_URL_S3", "AWS_CA_BUNDLE"}
	secretVariables = []string{"AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN", "AWS_PROFILE",
		"AWS_SHARED_CREDENTIALS_FILE", "AWS_WEB_IDENTITY_TOKEN_FILE"}
)

// IsNetworkVariable reports whether a command may take an environment variable from a node.
func IsNetworkVariable(name string) bool { return slices.Contains(networkVariables, name) }

// Started describes how the node was started, for its run file. It returns nil if o is nil.
func (o *Origin) Started() *runfile.Started {
	if o == nil {
		return nil
	}

	s := &runfile.Started{User: &runfile.User{UID: os.Geteuid(), GID: os.Getegid()}}
	s.User.Groups, _ = os.Getgroups() // Windows has none
	s.Dir, _ = os.Getwd()             // commands ignore an empty directory

	for _, setting := range o.fixed {
		if setting.Name != "config" {
			s.Settings = append(s.Settings, withoutCredentials(setting))
		} else if file := setting.Values[0]; file != "" {
			s.Config, _ = filepath.Abs(file)
		}
	}

	for _, name := range slices.Concat(networkVariables, secretVariables) {
		switch value := os.Getenv(name); {
		case value == "":
		case IsNetworkVariable(name):
			s.Variables = append(s.Variables, withoutCredentials(runfile.Setting{Name: name, Values: []string{value}}))
		default:
			s.Variables = append(s.Variables, runfile.Setting{Name: name, Hidden: true})
		}
	}
	return s
}

func withoutCredentials(s runfile.Setting) runfile.Setting {
	s.Values = slices.Clone(s.Values)
	for i, value := range s.Values {
		s.Values[i] = Redact(s.Name, HideCredentials(value))
		s.Hidden = s.Hidden || s.Values[i] != value
	}
	return s
}
