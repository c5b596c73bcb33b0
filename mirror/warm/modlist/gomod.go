package modlist

import (
	"bytes"
	"errors"
	"go/version"
	"slices"
	"strings"

	"golang.org/x/mod/modfile"

	"modmirror/mirror/artifact/gomod"
)

// parseWith runs a parser from package modfile with bounded memory, and returns only its first
// error. If l.Skip is set, lines with unknown directives are skipped and the rest of the file is
// used.
func parseWith[F any](l *List, parse func(string, []byte, modfile.VersionFixer) (*F, error),
	name string, data []byte) (*F, error) {
	data, err := gomod.Shorten(name, data)
	if err != nil {
		return nil, err
	}

	f, err := parse(name, data, nil)
	errs, ok := errors.AsType[modfile.ErrorList](err)
	if !ok || len(errs) == 0 {
		return f, err
	}
	if l.Skip == nil {
		return nil, &errs[0]
	}

	lines := bytes.Split(data, []byte("\n"))
	for _, e := range errs {
		hasLine := e.Pos.Line >= 1 && e.Pos.Line <= len(lines)
		// modfile has no error type for an unknown directive, so we have to match the text.
		if !hasLine || !strings.HasPrefix(e.Err.Error(), "unknown directive") {
			return nil, &e
		}
		lines[e.Pos.Line-1] = nil
	}

	f, err = parse(name, bytes.Join(lines, []byte("\n")), nil)
	if err == nil {
		l.Skip(&errs[0])
	}
	return f, err
}

func (l *List) addMod(name string, data []byte) error {
	f, err := parseWith(l, modfile.Parse, name, data)
	if err != nil {
		return err
	}
	l.Mains = append(l.Mains, f)
	l.addToolchain(f.Go, f.Toolchain)
	return nil
}

func (l *List) addWork(name string, data []byte) error {
	f, err := parseWith(l, modfile.ParseWork, name, data)
	if err != nil {
		return err
	}
	l.addToolchain(f.Go, f.Toolchain)
	return nil
}

// addToolchain adds the toolchain that an older go command would download, given the go and
// toolchain directives of a go.mod or go.work file (go.dev/doc/toolchain).
func (l *List) addToolchain(goLine *modfile.Go, toolchain *modfile.Toolchain) {
	name := ""
	if goLine != nil {
		name = "go" + goLine.Version
		if version.Lang(name) == name { // "go 1.22" means the release go1.22.0
			name += ".0"
		}
	}
	if toolchain != nil && (toolchain.Name == "default" || version.Compare(toolchain.Name, name) > 0) {
		name = toolchain.Name
	}

	// The go command switches only to a newer toolchain, and Go 1.21.0 was the first release that
	// can switch. So only later releases are downloaded. A name with a suffix is a custom build.
	isDownloadable := version.Compare(name, "go1.21.0") > 0 && !strings.Contains(name, "-")
	if isDownloadable && !slices.Contains(l.Toolchains, name) {
		l.Toolchains = append(l.Toolchains, name)
	}
}
