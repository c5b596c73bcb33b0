package dist

import (
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/url"
	"os/exec"
	"runtime/debug"
	"strings"
)

// component describes an application or library in a software bill of materials (SBOM). The format
// is CycloneDX 1.5; see cyclonedx.org/docs/1.5/json.
type component struct {
	Type       string     `json:"type"`
	Ref        string     `json:"bom-ref"`
	Name       string     `json:"name"`
	Version    string     `json:"version"`
	PURL       string     `json:"purl"`
	Hashes     []hash     `json:"hashes,omitempty"`
	Properties []property `json:"properties,omitempty"`
}

type hash struct {
	Alg     string `json:"alg"`
	Content string `json:"content"`
}

type property struct {
	Name  string `json:"name"`
	Value string `json:"value"`
}

func newComponent(kind, path, version string) component {
	purl := "pkg:golang/" + path + "@" + url.QueryEscape(version)
	return component{Type: kind, Ref: purl, Name: path, Version: version, PURL: purl}
}

// readBuildInfo returns the build information of a binary. It runs "go version -m" because
// importing debug/buildinfo would link parsers for five object formats into modmirror.
func readBuildInfo(binary string) (*debug.BuildInfo, error) {
	out, err := exec.Command("go", "version", "-m", "-json", "--", binary).Output()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		return nil, fmt.Errorf("go version: %w: %s", err, strings.TrimSpace(string(exit.Stderr)))
	}
	if err != nil {
		return nil, err
	}

	info := new(debug.BuildInfo)
	return info, json.Unmarshal(out, info)
}

// writeSBOM writes a CycloneDX document that lists the standard library and the modules that are
// linked into the binary.
func writeSBOM(w io.Writer, version string, binary []byte, info *debug.BuildInfo) error {
	app := newComponent("application", "modmirror", version)
	app.Hashes = []hash{{Alg: "SHA-256", Content: fmt.Sprintf("%x", sha256.Sum256(binary))}}
	for _, s := range info.Settings {
		if s.Key == "GOOS" || s.Key == "GOARCH" || s.Key == "vcs.revision" {
			app.Properties = append(app.Properties, property{Name: "modmirror:" + s.Key, Value: s.Value})
		}
	}

	libraries := []component{newComponent("library", "stdlib", strings.TrimPrefix(info.GoVersion, "go"))}
	refs := []string{libraries[0].Ref}
	for _, m := range info.Deps {
		m = cmp.Or(m.Replace, m)
		c := newComponent("library", m.Path, m.Version)
		// The go.sum hash is not the hash of a file, so it goes into Properties instead of Hashes.
		c.Properties = []property{{Name: "modmirror:go.sum", Value: m.Sum}}
		libraries = append(libraries, c)
		refs = append(refs, c.Ref)
	}

	enc := json.NewEncoder(w)
	enc.SetIndent("", "  ")
	return enc.Encode(map[string]any{
		"bomFormat":    "CycloneDX",
		"specVersion":  "1.5",
		"version":      1,
		"metadata":     map[string]any{"component": app},
		"components":   libraries,
		"dependencies": []any{map[string]any{"ref": app.Ref, "dependsOn": refs}},
	})
}
