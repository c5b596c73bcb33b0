package gomod

import (
	"errors"
	"fmt"
	"os"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"testing"

	"golang.org/x/mod/modfile"
	"golang.org/x/mod/module"
	"golang.org/x/mod/semver"
)

// FuzzParse compares Parse and Shorten with the parser of the go command.
func FuzzParse(f *testing.F) {
	own, err := os.ReadFile("../../../go.mod")
	if err != nil {
		f.Fatal(err)
	}
	f.Add(string(own))
	for _, s := range []string{
		"", "module m", "module \"m\" // Deprecated: x\r\ngo 1.13-beta\r\n", "module (\nm\n)\ngo (\nx y\n)", "module m\nmodule n",
		"module `m`", "module m n", "go 1.17\ngo 1.18", "go x", "go 1.21rc1", "ignore a b", "ignore ./a", "/* c */", "a/*b", "\ufeffmodule m",
		"require a.b/c v1\nrequire \"a.b/d/v2\" v2.0.0+meta//c", "require a.b/c v2.0.0", "require a.b/c master", "require a.b/c/v1 v1.0.0",
		"require ()\nrequire x ( )\nrequire x (\ny\n)", "require (\na v1.0.0", "require (\n) x", "require ( // c\n\n// d\na v1.0.0\n) // e",
		"require a v1.0.0 b c d e f g h i (\n)", "(\n)", "( )", "x \"a\\\nb\"", "x \"a", "future { a, b }\nreplace x",
		"retract v1.0.0\nretract [v1.1.0, v1.3.0] x\nretract (\n[v1.2.0,v1.2.5]\n\"v1.5\"\n[v2.0.0, v1.0.0]\n[v1.3.0 v1.9.0]\n)",
		"retract [x, v1.0.0]\nretract [v1.0.0, v1.2.0]\nretract [v1.1.0, v1.4.0]\nretract\nretract 'v1'",
	} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if len(text) > 8<<10 {
			return
		}
		want, wantErr := modfile.ParseLax("go.mod", []byte(text), nil)
		got, err := Parse([]byte(text))
		if (err == nil) != (wantErr == nil) {
			t.Fatalf("Parse(%q): %v, want %v", text, err, wantErr)
		}
		if err != nil {
			return
		}
		if rest := (File{Module: got.Module, Go: got.Go, Require: got.Require}); !reflect.DeepEqual(rest, fileOf(want)) {
			t.Errorf("Parse(%q) = %v, want %v", text, rest, fileOf(want))
		}
		for i := range 40 {
			v := fmt.Sprintf("v%d.%d.%d", i/20, i/2%10, i%2)
			retracted := slices.ContainsFunc(want.Retract, func(r *modfile.Retract) bool {
				return semver.Compare(r.Low, v) <= 0 && semver.Compare(v, r.High) <= 0
			})
			if got.Retract.Contains(v) != retracted {
				t.Errorf("Parse(%q) retracts %s: %v, want %v", text, v, !retracted, retracted)
			}
		}
		short, err := Shorten("go.mod", []byte(text))
		again, againErr := modfile.ParseLax("go.mod", short, nil)
		if err != nil || againErr != nil || !reflect.DeepEqual(fileOf(again), fileOf(want)) {
			t.Errorf("Shorten(%q) = %q, %v, which parses differently: %v", text, short, err, againErr)
		}
	})
}

func fileOf(f *modfile.File) (out File) {
	if f.Module != nil {
		out.Module = f.Module.Mod.Path
	}
	if f.Go != nil {
		out.Go = f.Go.Version
	}
	for _, r := range f.Require {
		out.Require = append(out.Require, module.Version{Path: r.Mod.Path, Version: r.Mod.Version})
	}
	return out
}

func TestPruned(t *testing.T) {
	for version, want := range map[string]bool{"": false, "1.9": false, "1.16": false, "1.17": true, "1.21rc1": true, "1.100.2": true} {
		if got := (&File{Go: version}).Pruned(); got != want {
			t.Errorf("go %s: Pruned = %v, want %v", version, got, want)
		}
	}
}

func TestCostlyFiles(t *testing.T) {
	const n = 1 << 20
	for name, c := range map[string]struct {
		text     string
		tooLarge bool // for Parse
	}{
		"short lines":               {strings.Repeat("x\n", n), false},
		"one line of words":         {strings.Repeat(",", n), false},
		"comments":                  {strings.Repeat("//\n", n/4), false},
		"a long comment of a block": {"// " + strings.Repeat("x", n/4) + "\nretract (\n" + strings.Repeat("v1\n", 10_000) + ")\n", false},
		"requirements":              {"require (\n" + strings.Repeat("a v1\n", n) + ")\n", true},
		"retractions":               {strings.Repeat("retract v1\n", n/4), true},
		"a long word":               {"module " + strings.Repeat("x", 4*n), true},
	} {
		data := []byte(c.text)
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		if _, err := Parse(data); errors.Is(err, ErrTooLarge) != c.tooLarge || err != nil && !c.tooLarge {
			t.Errorf("%s: Parse: %v", name, err)
		}
		if short, err := Shorten("go.mod", data); err == nil {
			_, _ = modfile.Parse("go.mod", short, nil)
		}
		runtime.ReadMemStats(&after)
		if used := (after.TotalAlloc - before.TotalAlloc) >> 20; used > 32 {
			t.Errorf("%s: allocated %d MiB", name, used)
		}
	}
}
