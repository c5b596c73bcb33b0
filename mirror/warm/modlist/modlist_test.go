package modlist

import (
	"strings"
	"testing"
	"unicode/utf8"
)

const (
	hash = " h1:G7mAYYxgmS0lVkHyy2hEOLQCFB0DlQFTMLWggykrydY=\n"
	zipA = "a.example/A v1.0.0" + hash
	modB = "b.example v1.0.0/go.mod" + hash
	both = "a.example/A@v1.0.0 zip b.example@v1.0.0"
)

func describe(l *List) string {
	var words []string
	for _, mv := range l.Sorted() {
		if words = append(words, mv.String()); l.Versions[mv].Zip {
			words = append(words, "zip")
		}
	}
	for _, mv := range l.Roots {
		words = append(words, "root", mv.String())
	}
	return strings.Join(append(words, l.Toolchains...), " ")
}

var valid = map[string]struct{ in, want string }{
	"go.sum":              {zipA + modB, both},
	"two Windows files":   {strings.ReplaceAll("\ufeff"+zipA+"\ufeff"+modB, "\n", "\r\n"), both},
	"UTF-16":              {"\xff\xfe" + strings.Join(strings.Split(zipA+modB, ""), "\x00") + "\x00", both},
	"merge with its base": {"<<<<<<< HEAD\n" + zipA + "||||||| base\nold.example v1.0.0" + hash + "=======\n" + modB + ">>>>>>> main\n", both},
	"go.mod and go.sum":   {"module m\ngo 1.22\n" + zipA + modB, both + " go1.22.0"},
	"merge in go.mod":     {"module m\n<<<<<<< a\ngo 1.22.1\n=======\ngo 1.23rc1\n>>>>>>> b\n", "go1.22.1 go1.23rc1"},
	"newer toolchain":     {"module m\ngo 1.22\ntoolchain go1.24.2\n", "go1.24.2"},
	"older toolchain":     {"module m\ngo 1.25.1\ntoolchain go1.24.2\n", "go1.25.1"},
	"default toolchain":   {"module m\ngo 1.22\ntoolchain default\n", ""},
	"before toolchains":   {"module m\ngo 1.19\n", ""},
	"go.work":             {"go 1.24.1\nuse ./a\n", "go1.24.1"},
	"go list -m all":      {"app\na.example v1.0.0 => b.example v1.1.0\nc.example v1.0.0 => ../c\n", "b.example@v1.1.0 zip"},
	"go list -m -u all": {"app\na.example v1.0.0 (retracted) [v1.2.0] (deprecated)\nc.example v1.0.0 [v1.1.0] => " +
		"b.example v1.1.0 [v1.3.0]\n", "a.example@v1.0.0 zip b.example@v1.1.0 zip"},
	"go mod graph": {"app a.example@v1.9.0\napp go@1.22\na.example@v1.9.0 a.example@v1.10.0\ngo@1.22 toolchain@go1.22\n",
		"a.example@v1.9.0 a.example@v1.10.0 zip go1.22.0"},
	"modules.txt": {"# a.example v1.0.0\n## explicit; go 1.21\na.example/p\n# c.example v1.0.0 => ./c\n# c.example => ./c\n",
		"a.example@v1.0.0 zip"},
	"old modules.txt": {"# a.example v1.0.0\na.example/p\n", "a.example@v1.0.0 zip"},
	"commented out":   {"# a.example v1.0.0\nb.example v1.0.0\n", "b.example@v1.0.0 zip"},
	"Go itself":       {"go@1.26\ntoolchain@go1.25.1\ngolang.org/toolchain/...@latest\n", "go1.26 go1.25.1 latest"},
	"queries":         {"# tools\n a.example@latest # linter\n", "root a.example@latest"},
}

func TestParse(t *testing.T) {
	for name, c := range valid {
		var l List
		if err := l.Parse("f", []byte(c.in)); err != nil || describe(&l) != c.want {
			t.Errorf("%s: got %q, %v; want %q", name, describe(&l), err, c.want)
		}
	}
}

func TestParseNamesTheBadLine(t *testing.T) {
	for _, line := range []string{zipA[:40], "a.example", strings.TrimSpace(zipA) + modB, "a.example v1", "a.example v2.0.0", "../x@v1.0.0", "a.example@../x", "=>", "\x01"} {
		if err := new(List).Parse("f", []byte(modB+line)); err == nil || !strings.HasPrefix(err.Error(), "f:2:") {
			t.Errorf("Parse(%q) = %v, want an error at f:2", line, err)
		}
	}
}

// The kind of line ending does not change the result, and all parsed versions are valid.
func FuzzParseModList(f *testing.F) {
	for _, c := range valid {
		f.Add(c.in)
	}
	f.Fuzz(func(t *testing.T, text string) {
		var l, windows List
		if l.Parse("f", []byte(text)) != nil || strings.ContainsRune(text, 0) || !utf8.ValidString(text) { // UTF-16
			return
		}
		if err := windows.Parse("f", []byte(strings.ReplaceAll(text, "\n", "\r\n"))); err != nil || describe(&windows) != describe(&l) {
			t.Errorf("with CRLF: %q, %v; want %q", describe(&windows), err, describe(&l))
		}
		for mv := range l.Versions {
			if err := Check(mv); err != nil {
				t.Error(err)
			}
		}
	})
}

func TestReadingEndsAtTheLimit(t *testing.T) {
	for _, suffix := range []string{hash, "\n"} {
		var input string
		for _, name := range strings.Fields("a b c d e") {
			input += name + ".example v1.0.0" + suffix
		}

		l := List{MaxVersions: 2, Skip: func(error) {}}
		err := l.Parse("in", []byte(input))
		if err == nil || !strings.Contains(err.Error(), "in:3: the input has more than 2 versions") || len(l.Versions) != 3 {
			t.Errorf("got %v after %d versions, want the limit after 3", err, len(l.Versions))
		}
	}
}
