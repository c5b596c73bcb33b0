package config

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/spf13/pflag"
)

func TestValuesAsPeopleWriteThem(t *testing.T) {
	c, err := load(t, []string{"--list-ttl", "1 week"}, map[string]string{"MODMIRROR_SUMDB": "a, b\n# old\nc\n"},
		"max-fetches: 010\noffline: 'true'\nlow-disk: 1TB\nprivate: |\n  a.example\n  b.example/...\n")
	if err != nil || c.Private.Validate() != nil {
		t.Fatal(err, c.Private.Validate())
	}
	if c.ListTTL != 7*24*time.Hour || !slices.Equal(c.SumDB, []string{"a", "b", "c"}) || c.Fetches != 10 || !c.Offline ||
		c.LowDisk.bytes != 1e12 || c.Private.String() != "a.example,b.example" {
		t.Errorf("settings = %+v", c)
	}
	for text, want := range map[string]MiB{"64": 64, "512MiB": 512, "1GB": 954, "1k": 1} {
		if got := MiB(0); got.Set(text) != nil || got != want {
			t.Errorf("%s is %d MiB, want %d", text, got, want)
		}
	}
}

func TestErrorsNameTheirCause(t *testing.T) {
	for file, want := range map[string]string{
		"zone: a\nprivate:\n  - *.a.example\n":           "line 3: did not find expected alphabetic or numeric character; quote",
		"zone: a\nprivate: [*a]\n":                       "line 2: unknown anchor 'a' referenced; quote",
		"private:\n\t- a.example\n":                      "spaces only",
		"zone: a\nprivate: [\"a\\.example\"]\n":          "line 2: found unknown escape character",
		"zone: a\nlisten:a\noffline: true\n":             `line 2: could not find expected ':'`,
		"private:\n- a.example\n- !a.example/oss\n":      ":3: YAML reads a value that begins with !",
		"zone: &a x\ndata-dir: *a\n":                     ":2: *a is a YAML alias",
		"list-ttl: 1M\n":                                 `:1: list-ttl: "1M": the unit M can mean minutes or months`,
		"low-disk: 1,5GB\n":                              "a comma can mean",
		"oidc: [{rules: [{read: a.example/team/.*}]}]\n": "write a.example/team/*",
	} {
		if _, err := load(t, nil, nil, file); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v; want an error with %q", file, err, want)
		}
	}
}

// Such files are in use, so a node must start with each of them.
func TestDoubtfulSettingsAreWarnings(t *testing.T) {
	read := func(file string) (*sample, *pflag.FlagSet, error) {
		c, fs := new(sample), pflag.NewFlagSet("", pflag.ContinueOnError)
		c.flags(fs)
		if err := FromYAML(fs, new(sample).flags, "f", []byte(file)); err != nil {
			t.Fatal(err)
		}
		return c, fs, Locate(fs, c.Private.Validate())
	}
	for file, want := range map[string]string{
		"private: [a.example/**/x, '*.example']": "one element only",
		"low-disk: 20":                           "this is 20 bytes",
		"low-disk: 90%":                          "free part",
		"upstream: http://a/x http://b":          "never used",
		"upstream: direct,http://b":              "never used",
		"oidc: [{issuer: 'https://i.example', audience: a, own: true, rules: [{claims: {sub: 'repo:a/.*'}, read: a.example}]}]": "regular expression",
		"data-dir: ${ROOT}/data":    "not expanded",
		"upstream: |\n  http://a\n": "line break",
	} {
		c, fs, err := read(file)
		if got := Warnings(fs); err != nil || len(got) != 1 || !strings.Contains(got[0], want) {
			t.Errorf("%q: %q, %v; want one warning with %q", file, got, err, want)
		} else if len(c.Private) > 0 && !c.Private.Modules().IsConfigured("a.example/team/secret") {
			t.Errorf("%q: a.example/team/secret is public", file)
		}
	}
	if _, fs, err := read("upstream: http://a, http://b | direct\nlow-disk: 5%\nprivate: [gopkg.in/a.*]"); err != nil || Warnings(fs) != nil {
		t.Errorf("sound settings: %q, %v", Warnings(fs), err)
	}
	for _, regexp := range []string{".*", "a.example/team/.*", `'^.*\.example/.+'`, `'a\.example/.+'`} {
		if _, _, err := read("private: [" + regexp + "]"); err == nil {
			t.Errorf("%s is accepted, though it matches no module", regexp)
		}
	}
	for _, opens := range []string{"public: true", "read: anyone"} {
		_, _, err := read("private: [{match: a.example/.*, " + opens + "}]")
		if err == nil || !strings.Contains(err.Error(), "write a.example/*") || !strings.Contains(err.Error(), "set by f:1") {
			t.Errorf("%s: %v; a pattern that had no effect must not begin to open modules", opens, err)
		}
	}
}
