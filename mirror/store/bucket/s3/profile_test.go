package s3

import (
	"maps"
	"slices"
	"testing"
)

// The wanted values are those of Python's configparser.RawConfigParser, which the AWS command line uses.
func TestParseSection(t *testing.T) {
	for text, want := range map[string]env{
		"[default]\nKEY = a": {"key": "a"},
		"[default]\nk = a#b\nl = a;b\nm = a #b\nn = a ; b": {"k": "a#b", "l": "a;b", "m": "a #b", "n": "a ; b"},
		"[default]\nk = \"a\"\nl = 'a\nm = `a`\nn = a\\":   {"k": `"a"`, "l": "'a", "m": "`a`", "n": `a\`},
		"[default]\nk: a=b\nl = a:b%(k)s":                  {"k": "a=b", "l": "a:b%(k)s"},
		"# c\r\n[default] ; c\r\n; c\r\n\r\nk=a\r\n":       {"k": "a"},
		"[default]\n  k = a\n  l = b\n[other]\nk = c":      {"k": "a", "l": "b"},
		"[profile  \"default\"]\nk = a":                    {"k": "a"},
		"[Default]\nk = a":                                 nil,
	} {
		if got, err := parseSection([]byte(text), "default"); err != nil || !maps.Equal(got, want) {
			t.Errorf("parseSection(%q) = %q, %v; want %q", text, got, err, want)
		}
	}

	nested := "[default]\nregion = a\ns3 =\n  region = b\n"
	if got, err := parseSection([]byte(nested), "default"); err != nil || got["region"] != "a" {
		t.Errorf("parseSection(%q) = %q, %v", nested, got, err)
	}
	for _, text := range []string{"k = a", "[default]\nsecret"} {
		if _, err := parseSection([]byte(text), "default"); err == nil {
			t.Errorf("parseSection(%q) succeeds", text)
		}
	}
}

func TestSplitWords(t *testing.T) {
	got := splitWords(`"/opt/my tools/keys"  --user 'a "b"' "" c\ d C:\e`)
	if want := []string{"/opt/my tools/keys", "--user", `a "b"`, "", "c d", `C:\e`}; !slices.Equal(got, want) {
		t.Errorf("splitWords() = %q, want %q", got, want)
	}
}
