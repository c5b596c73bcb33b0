package repotest

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

const privateLists = `(GOPRIVATE|GONOPROXY|GONOSUMDB)`

var (
	clearsList = regexp.MustCompile(privateLists + `=['"]?none|(go env -u|\bunset)[A-Z ]* ` + privateLists)
	setsList   = regexp.MustCompile("(?:go env -w|\\bexport) [^`]*?" + privateLists + "=")
)

// dropsPrivatePatterns reports whether a line clears or overwrites a list of private modules. The go
// command would then send the names that the list had to a proxy or checksum database.
func dropsPrivatePatterns(line string) bool {
	if m := setsList.FindStringSubmatch(line); m != nil && !readsList(line, m[1]) {
		return true
	}
	return clearsList.MatchString(line)
}

// readsList reports whether a line reads a list from the go command, or from the environment of a
// job that has no go command.
func readsList(line, list string) bool {
	return strings.Contains(line, "$(go env "+list+")") || strings.Contains(line, "${"+list+":-${GOPRIVATE:-}}")
}

func TestLeakingAdviceIsFound(t *testing.T) {
	for line, want := range map[string]bool{
		"set `GONOPROXY=none`":                           true,
		"go env -u GOPROXY GOPRIVATE":                    true,
		"go env -w GOPROXY=x GONOSUMDB=a.io":             true,
		"export GOPRIVATE=a.io":                          true,
		"go env -u GOPROXY GOSUMDB":                      false,
		`go env -w "GONOSUMDB=$(go env GONOSUMDB),a.io"`: false,
	} {
		if got := dropsPrivatePatterns(line); got != want {
			t.Errorf("dropsPrivatePatterns(%q) = %v, want %v", line, got, want)
		}
	}
}

func TestNoAdviceLeaksPrivateNames(t *testing.T) {
	check := func(name, text string) {
		for line := range strings.Lines(text) {
			if strings.Contains(line, "GO") && dropsPrivatePatterns(line) {
				t.Errorf("%s drops the user's patterns of private modules: %s", name, line)
			}
		}
	}
	forProductFiles(t, func(name, source string) {
		if name != "cmd/internal/feature/signin/account/setup.go" { // sets only an empty list, as its own test checks
			check(name, source)
		}
	})

	for _, pattern := range []string{"README.md", "docs/*.md", "deploy/*.*", "deploy/*/*.*", "deploy/*/*/*.*",
		"mirror/web/assets/*", "mirror/web/*/assets/*", "cmd/internal/feature/*/*/assets/*"} {
		files, err := filepath.Glob(filepath.Join(sourceDir, pattern))
		if len(files) == 0 {
			t.Fatalf("no file matches %s: %v", pattern, err)
		}

		for _, file := range files {
			text, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			check(file, string(text))
		}
	}
}
