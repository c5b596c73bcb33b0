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

// Reloadable lists the settings that can change without a restart. Keep it in sync with the fields
// that [Origin.Read] copies.
var Reloadable = []string{"private", "oidc", "own-sumdb-key-file", "own-sumdb-witness", "log-level"}

// readAtStart lists the settings that refer to files which a node reads only at startup. Changing
// such a file requires a restart.
var readAtStart = []string{"cluster-token-file", "bucket-ca-file"}

// Origin records where a running node's settings came from, so that the node can reload them.
type Origin struct {
	Level   slog.LevelVar   // level of the node's log
	Log     *logqueue.Queue // buffers log output to standard error; may be nil
	Signals <-chan struct{} // receives a value after each SIGHUP; may be nil

	// fixed holds the settings from flags and environment variables. Unlike the configuration file,
	// they cannot change while the process runs.
	fixed []runfile.Setting
	// started holds the [fingerprints] of the settings at startup. A reload compares against them
	// to find the changes that require a restart.
	started map[string]string
}

// NewOrigin records the settings of modmirror serve for later reloads. Call it after [Load].
func NewOrigin(fs *pflag.FlagSet) *Origin {
	o := &Origin{started: fingerprints(fs)}
	fs.VisitAll(func(f *pflag.Flag) {
		s := SettingOf(f)
		// A value that changed without any source was set by a positional argument.
		if s.Source == FromDefault && f.Value.String() != f.DefValue {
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

// fingerprints returns a string for each setting that cannot be reloaded. If one of the strings
// changes, the node needs a restart.
func fingerprints(fs *pflag.FlagSet) map[string]string {
	all := map[string]string{}
	fs.VisitAll(func(f *pflag.Flag) {
		// A change to --join does not call for a restart, because a running node has already found
		// its cluster.
		if !slices.Contains(Reloadable, f.Name) && f.Name != "join" && newNames[f.Name] == "" {
			all[f.Name] = f.Value.String()
		}
	})

	for _, name := range readAtStart {
		// Hash only regular files. Reading a pipe would consume the data that the node needs.
		if info, err := os.Stat(all[name]); err == nil && info.Mode().IsRegular() {
			data, _ := os.ReadFile(all[name]) // the node reports an unreadable file when it starts
			all[name] += fmt.Sprintf(" %x", sha256.Sum256(data))
		}
	}
	return all
}

// Apply copies settings into the flags of fs, skipping flags that are unknown or already set. The
// note is appended to each flag's [Source].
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

// Reread is the result of reloading a running node's settings.
type Reread struct {
	// Node is a copy of the running node's settings in which only the [Reloadable] ones are
	// updated.
	Node    Node
	Level   slog.Level // Node.LogLevel, parsed
	Restart []string   // sorted names of the changed settings that need a restart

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
	r.Level, _ = ParseLevel(c.LogLevel) // already validated by c.Check
	return r, r.Locate(r.Node.Validate())
}

// Locate annotates a usage error with where the reloaded setting came from. See [Locate].
func (r *Reread) Locate(err error) error { return Locate(r.flags, err) }

// Warnings reports likely mistakes in the reloaded settings. See [Warnings].
func (r *Reread) Warnings() []string { return Warnings(r.flags) }

// Check runs [Node.Validate] and the other startup checks that need no network.
func (c *Node) Check() error {
	_, levelErr := ParseLevel(c.LogLevel)
	_, formatErr := LoggerAt(nil, c.LogFormat, nil)
	_, databaseErr := ParseDatabases(c.SumDB)
	return cmp.Or(c.Cluster.IgnoreEmptyToken(), c.Validate(), levelErr, formatErr, databaseErr)
}

// Environment variables that affect how a node reaches other hosts. The values of secretVariables
// are never written to the run file, because they are secrets or point to secrets.
var (
	networkVariables = []string{"HTTPS_PROXY", "https_proxy", "HTTP_PROXY", "http_proxy", "NO_PROXY", "no_proxy",
		"SSL_CERT_FILE", "SSL_CERT_DIR", "GOPROXY",
		"AWS_REGION", "AWS_DEFAULT_REGION", "AWS_ENDPOINT_URL", "AWS_ENDPOINT_URL_S3", "AWS_CA_BUNDLE"}
	secretVariables = []string{"AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN", "AWS_PROFILE",
		"AWS_SHARED_CREDENTIALS_FILE", "AWS_WEB_IDENTITY_TOKEN_FILE"}
)

// IsNetworkVariable reports whether an environment variable is one of the network settings that
// commands may copy from a running node.
func IsNetworkVariable(name string) bool { return slices.Contains(networkVariables, name) }

// Started describes how the node was started, for its run file. It returns nil if o is nil.
func (o *Origin) Started() *runfile.Started {
	if o == nil {
		return nil
	}

	s := &runfile.Started{User: &runfile.User{UID: os.Geteuid(), GID: os.Getegid()}}
	s.User.Groups, _ = os.Getgroups() // not supported on Windows
	// If Getwd fails, Dir stays empty and commands ignore it.
	s.Dir, _ = os.Getwd()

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
