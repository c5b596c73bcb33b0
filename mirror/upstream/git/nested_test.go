package git

import (
	"context"
	"errors"
	"strings"
	"testing"

	"modmirror/mirror/artifact"
)

func TestStoredModuleThatIsAPackageOfItsParent(t *testing.T) {
	t.Parallel()
	const root = "github.com/acme/app"
	r := newRig(t)
	r.commit("acme/app", "go.mod: module "+root+"\nold/go.mod: module "+root+"/old\\nretract v0.1.0\nold/a.go: x", "old/v0.1.0")
	r.commit("acme/app", "-old/go.mod\nutil/a.go: x\nunused/a.go: x\nlib/v2/a.go: x\nsub/go.mod: module "+root+"/sub/v3")
	r.commit("acme/app", "sub/a.go: x\napi/a.proto: x\napi.go: x\ndeep/x/y/a.go: x\n"+
		"gen/a.proto: x\ngen/tool/go.mod: module tool\ngen/tool/cmd/a.go: x")
	const generator = `// Writes the client.\n\n//go:build ignore\n\npackage main`
	r.commit("acme/app", "sdk/gen.go: "+generator+"\nmixed/a.go: "+generator+"\nmixed/b.go: x\n"+
		"large/a.go: "+strings.Repeat("x", 2<<20))
	s := r.source(func(c *Config) {
		c.Recorded = func(_ context.Context, path string) ([]string, error) {
			if path == root+"/unused" {
				return nil, nil
			}
			return []string{"v0.0.1"}, nil
		}
	})

	for dir, want := range map[string]bool{
		"util":    true,
		"lib/v2":  true,
		"old":     true,  // its tag is retracted
		"unused":  false, // nothing is stored
		"util/v2": false, // only the directory of v1 exists
		"v2":      false,
		"gone":    false,
		"sdk":     false, // no build includes its Go file
		"mixed":   true,
		"large":   true,
		"deep":    true,  // a directory below it has Go files
		"api":     false, // it has no Go files
		"gen":     false, // its Go files belong to another module
		"sub":     false, // it has the go.mod of another major version
	} {
		_, err := s.Latest(t.Context(), root+"/"+dir)
		if !artifact.IsAbsent(err) || errors.Is(err, artifact.ErrPackageOfParent) != want {
			t.Errorf("Latest(%s) = %v, want a 404; is a package: %v", dir, err, want)
		}
	}

	if _, err := s.Versions(t.Context(), root+"/util"); !errors.Is(err, artifact.ErrPackageOfParent) {
		t.Errorf("Versions(util) = %v, want %v", err, artifact.ErrPackageOfParent)
	}
	if list, err := s.Versions(t.Context(), root+"/old"); string(list) != "v0.1.0\n" {
		t.Errorf("Versions(old) = %q, %v, want its tag", list, err)
	}
}

func TestOnlyAnExistingRepositoryShowsThatAModuleHasLeft(t *testing.T) {
	t.Parallel()
	const root = "github.com/acme/app"
	r := newRig(t)
	r.commit("acme/app", "go.mod: module "+root+"\nold/go.mod: module "+root+"/old\\nretract v0.1.0", "old/v0.1.0")
	r.commit("acme/app", "-old/go.mod")
	s := r.source(func(c *Config) {
		c.Recorded = func(context.Context, string) ([]string, error) { return []string{"v0.0.1"}, nil }
	})

	for path, want := range map[string]bool{
		root + "/gone":            true,
		root + "/v2":              true,
		root + "/old":             false, // it still has a tag
		"github.com/acme/deleted": false,
	} {
		_, err := s.Latest(t.Context(), path)
		if !artifact.IsAbsent(err) || errors.Is(err, artifact.ErrLeftGit) != want {
			t.Errorf("Latest(%s) = %v, want a 404; has left git: %v", path, err, want)
		}
	}
}
