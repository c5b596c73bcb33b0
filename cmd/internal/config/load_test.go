package config

import (
	"encoding/binary"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"
	"unicode/utf16"

	"github.com/spf13/pflag"
	"go.yaml.in/yaml/v3"
)

// sample has settings of each kind.
type sample struct {
	Listen, DataDir, Zone string
	ListTTL               time.Duration
	SumDB                 []string
	Offline, NoLookAhead  bool
	Fetches               int
	LowDisk               Threshold
	Private               Private
	OIDC                  Issuers
}

func (s *sample) flags(fs *pflag.FlagSet) {
	FileFlag(fs)
	fs.StringVar(&s.Listen, "listen", "localhost:3000", "")
	fs.StringVar(&s.DataDir, "data-dir", "", "")
	fs.String("upstream", "", "")
	fs.StringVar(&s.Zone, "zone", "", "")
	fs.DurationVar(&s.ListTTL, "list-ttl", time.Minute, "")
	fs.StringSliceVar(&s.SumDB, "sumdb", []string{"sum.golang.org"}, "")
	fs.BoolVar(&s.Offline, "offline", false, "")
	fs.BoolVar(&s.NoLookAhead, "no-look-ahead", false, "")
	fs.IntVar(&s.Fetches, "max-fetches", 64, "")
	fs.Var(&s.LowDisk, "low-disk", "")
	fs.Var(&s.Private, "private", "")
	fs.Var(&s.OIDC, "oidc", "")
	WrapValues(fs)
}

// load reads the settings of a command line, an environment and a file.
func load(t *testing.T, args []string, env map[string]string, file string) (sample, error) {
	t.Helper()
	for k, v := range env {
		t.Setenv(k, v)
	}
	if file != "" {
		path := filepath.Join(t.TempDir(), "config.yaml")
		if err := os.WriteFile(path, []byte(file), 0o600); err != nil {
			t.Fatal(err)
		}
		args = append(args, "--config", path)
	}
	var s sample
	fs := pflag.NewFlagSet("x", pflag.ContinueOnError)
	s.flags(fs)
	if err := fs.Parse(args); err != nil {
		t.Fatal(err)
	}
	return s, Load(fs, new(sample).flags)
}

func TestSettingsOfSeveralDatabases(t *testing.T) {
	for name, tt := range map[string]struct {
		args []string
		env  map[string]string
		file string
	}{
		"flag twice":         {args: []string{"--sumdb", "a", "--sumdb", "b https://b.example"}},
		"variable":           {env: map[string]string{"MODMIRROR_SUMDB": "a,b https://b.example"}},
		"list in file":       {file: "sumdb:\n- a\n- b https://b.example\n"},
		"flag over file":     {args: []string{"--sumdb", "a,b https://b.example"}, file: "sumdb: [c]\n"},
		"variable over file": {env: map[string]string{"MODMIRROR_SUMDB": "a,b https://b.example"}, file: "sumdb: [c]\n"},
	} {
		t.Run(name, func(t *testing.T) {
			c, err := load(t, tt.args, tt.env, tt.file)
			if err != nil {
				t.Fatal(err)
			}
			if want := []string{"a", "b https://b.example"}; !slices.Equal(c.SumDB, want) {
				t.Errorf("sumdb = %q, want %q", c.SumDB, want)
			}
		})
	}
}

func TestSettingsErrorsNameTheirPlace(t *testing.T) {
	for name, tt := range map[string]struct {
		env  map[string]string
		file string
		want string
	}{
		"unknown key":           {file: "listen: x:1\n\nupstraem: y\n", want: `config.yaml:3: unknown setting "upstraem"`},
		"config in config":      {file: "config: other.yaml\n", want: `:1: unknown setting "config"`},
		"key twice":             {file: "listen: a:1\nlisten: b:1\n", want: `:2: "listen" is already set in line 1`},
		"bad value":             {file: "listen: a:1\nlist-ttl: soon\n", want: `:2: list-ttl: "soon"`},
		"mapping for a scalar":  {file: "listen:\n  host: a\n", want: ":1: listen: expected a plain value"},
		"list for a scalar":     {file: "listen: [a, b]\n", want: ":1: listen: expected a plain value"},
		"not a mapping":         {file: "- listen\n", want: ":1: expected settings"},
		"broken YAML":           {file: "listen: [a\n", want: "config.yaml: line 1"},
		"two documents":         {file: "listen: a\n---\nlisten: b\n", want: "more than one document"},
		"bool in words":         {file: "offline: yes\n", want: `:1: offline: "yes": want true or false`},
		"null":                  {file: "listen: a:1\ndata-dir: null\n", want: ":2: data-dir: there is no value"},
		"tilde":                 {file: "offline: ~\n", want: ":1: offline: there is no value"},
		"nothing":               {file: "private:\n", want: ":1: private: there is no value"},
		"null in a list":        {file: "private: [a, null]\n", want: ":1: private: expected patterns"},
		"bad and overridden":    {env: map[string]string{"MODMIRROR_LIST_TTL": "5s"}, file: "list-ttl: soon\n", want: `:1: list-ttl: "soon"`},
		"empty":                 {file: "\n", want: "config.yaml: there are no settings in it"},
		"only comments":         {file: "# private: [a.example]\n", want: "there are no settings in it"},
		"only a marker":         {file: "---\n", want: "there are no settings in it"},
		"Windows-1252":          {file: "listen: a:1\n# f\xfcr alle\n", want: "config.yaml:2: the byte 0xFC is not UTF-8"},
		"broken first line":     {file: "```yaml\nlisten: a:1\n", want: "config.yaml: line 1: "},
		"control character":     {file: "listen: a:1\nzone: a\x00b\n", want: "config.yaml:2: there is a control character, U+0000"},
		"UTF-16 without a mark": {file: "l\x00i\x00", want: "UTF-16 without a byte-order mark; save the file as UTF-8"},
		"half a character":      {file: "\xff\xfel\x00i", want: "config.yaml: it is UTF-16, and its last character is truncated"},
		"bad variable":          {env: map[string]string{"MODMIRROR_OFFLINE": "maybe"}, want: `MODMIRROR_OFFLINE="maybe"`},
	} {
		t.Run(name, func(t *testing.T) {
			_, err := load(t, nil, tt.env, tt.file)
			if err == nil || !strings.Contains(err.Error(), tt.want) || strings.Contains(err.Error(), "\n") {
				t.Errorf("error = %v, want one line with %q", err, tt.want)
			}
		})
	}
}

// A file saved by a Windows editor gives the same settings.
func TestSettingsInOtherEncodings(t *testing.T) {
	const file = "listen: a:1\r\nprivate: [müller.example]\r\n"
	utf16File := func(order binary.AppendByteOrder, text string) string {
		var b []byte
		for _, u := range utf16.Encode([]rune(text)) {
			b = order.AppendUint16(b, u)
		}
		return string(b)
	}
	for name, data := range map[string]string{
		"UTF-8":                  file,
		"with a byte-order mark": "\ufeff" + file,
		"UTF-16LE":               utf16File(binary.LittleEndian, "\ufeff"+file),
		"UTF-16BE":               utf16File(binary.BigEndian, "\ufeff"+file),
	} {
		if c, err := load(t, nil, nil, data); err != nil || c.Listen != "a:1" || c.Private.String() != "müller.example" {
			t.Errorf("%s: listen %q, private %q, %v", name, c.Listen, &c.Private, err)
		}
	}
}

func TestPrivatePatternsAreTrimmed(t *testing.T) {
	c, err := load(t, []string{"--private", "example.com/a, example.com/B/ ,*.corp.example"}, nil, "")
	if err == nil {
		err = c.Private.Validate()
	}
	if err != nil {
		t.Fatal(err)
	}
	modules := c.Private.Modules()
	for path, want := range map[string]bool{"example.com/a": true, "example.com/a/b": true, "example.com/B": true, "x.corp.example/y": true, "example.com/ab": false} {
		if got := modules.IsConfigured(path); got != want {
			t.Errorf("private(%q) = %v, want %v", path, got, want)
		}
	}
}

// FuzzSettings reads any file. An accepted file sets only the settings that it names, and reads the
// same when written in another form. A refusal is one line that names the file.
func FuzzSettings(f *testing.F) {
	f.Add([]byte("listen: localhost:1\nlist-ttl: 5s\nsumdb: [a, b https://b.example]\noffline: true\nmax-fetches: 0x10\n"))
	f.Add([]byte("private: a.example,\"b.example\"\nprivate: []\n"))
	f.Add([]byte("? listen\n: &a x:1\ndata-dir: *a\n"))
	f.Add([]byte("<<: {listen: x:1}\n"))
	f.Add([]byte("private: [a.example, null]\n--- \n"))
	f.Add([]byte("private: [{match: a.example, public: true}, b.example]\n"))
	f.Add([]byte("sumdb: !!str x\nno-look-ahead: !!bool false\n"))
	f.Fuzz(func(t *testing.T, data []byte) {
		read := func(data []byte, args ...string) (sample, *pflag.FlagSet, error) {
			var c sample
			fs := pflag.NewFlagSet("serve", pflag.ContinueOnError)
			c.flags(fs)
			if err := fs.Parse(args); err != nil {
				t.Fatal(err)
			}
			err := FromYAML(fs, new(sample).flags, "the-file", data)
			c.SumDB, c.Private = slices.Concat(c.SumDB), slices.Concat(c.Private) // nil if empty
			for i := range c.Private {
				c.Private[i].line = min(c.Private[i].line, 1) // ignore the line number of a mapping
			}
			return c, fs, err
		}
		c, fs, err := read(data)
		if err != nil {
			if strings.Contains(err.Error(), "\n") || !strings.Contains(err.Error(), "config file the-file") {
				t.Errorf("%q: error %q", data, err)
			}
			return
		}
		said := make(map[string]yaml.Node)
		if err := yaml.Unmarshal(data, &said); err != nil {
			t.Fatalf("%q is accepted: %v", data, err)
		}
		written := make(map[string]any)
		fs.VisitAll(func(f *pflag.Flag) {
			if _, ok := said[f.Name]; ok != f.Changed {
				t.Errorf("%q: --%s is set: %v", data, f.Name, f.Changed)
			}
			if f.Changed {
				written[f.Name] = valueInFile(f)
			}
		})
		out, err := yaml.Marshal(written)
		if err != nil {
			t.Fatal(err)
		}
		if again, _, err := read(out); err != nil || !reflect.DeepEqual(again, c) {
			t.Errorf("%q is %+v, written as %q it is %+v, %v", data, c, out, again, err)
		}
		// The command line wins, whatever the file says.
		if over, _, err := read(data, "--listen", "flag:1", "--sumdb", "flag"); err != nil || over.Listen != "flag:1" || !slices.Equal(over.SumDB, []string{"flag"}) || over.DataDir != c.DataDir {
			t.Errorf("%q overrides the command line: %+v, %v", data, over, err)
		}
	})
}

// valueInFile returns the value of a flag in the form used in a configuration file.
func valueInFile(f *pflag.Flag) any {
	if entries, ok := f.Value.(*Private); ok {
		list := []any{}
		for _, e := range *entries {
			list = append(list, e.inFile())
		}
		return list
	}
	if list, ok := f.Value.(pflag.SliceValue); ok {
		return list.GetSlice()
	}
	if f.Value.Type() == "bool" {
		return f.Value.String() == "true"
	}
	return f.Value.String()
}

// inFile returns an entry in the form used in a configuration file.
func (e privateEntry) inFile() any {
	if e.line == 0 {
		return e.Match
	}
	return map[string]any{"match": e.Match, "public": e.Public}
}
