package mirror

import (
	"context"
	"errors"
	"io"
	"strings"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
)

// yieldToParent turns the refusal of a removed upload into "not found" if its path is also a
// directory of a parent module. Otherwise it returns err.
//
// To find the package example.com/m/api, the go command requests the info or @latest of both
// example.com/m/api and example.com/m. Any error but a 404 for the longer path ends that search. A
// nested module that was published by mistake would then hide the package even after its removal.
func (m *Mirror) yieldToParent(ctx context.Context, rd *reader, req artifact.Request, err error) error {
	removed, isRemoved := errors.AsType[*artifact.RemovedError](err)
	isSearch := req.Op != artifact.OpArtifact || req.Kind == artifact.Info
	path := req.Module.Path
	if !isRemoved || !isSearch || rd.fromWebPage || req.CachedOnly {
		return err
	}

	for i := strings.LastIndexByte(path, '/'); i > 0; i = strings.LastIndexByte(path[:i], '/') {
		parent := module.Version{Path: path[:i], Version: removed.Module.Version}
		if !m.config.Private.IsServed(parent.Path) {
			continue
		}
		if req.Op == artifact.OpLatest {
			parent.Version = m.latestFor(ctx, rd, parent.Path)
		}
		if m.hasDirectoryFor(ctx, rd, parent, path[i+1:]) {
			return artifact.NotExist("%v; the module %s has this directory", removed, parent.Path)
		}
	}
	return err
}

// latestFor returns the version that the reader gets for @latest, or "".
func (m *Mirror) latestFor(ctx context.Context, rd *reader, path string) string {
	c, err := m.Get(ctx, rd.request, artifact.Request{Op: artifact.OpLatest, Module: module.Version{Path: path}})
	if err != nil {
		return ""
	}
	defer c.Close()

	body, _ := io.ReadAll(c)            // it is in memory
	info, _ := artifact.ParseInfo(body) // it has passed this parser before
	return info.Version
}

// hasDirectoryFor reports whether the reader can download the zip of mv, and it has the directory.
// An edge fetches the version for that, as it would for the go command's next requests.
func (m *Mirror) hasDirectoryFor(ctx context.Context, rd *reader, mv module.Version, dir string) bool {
	if !artifact.IsCanonical(mv) {
		return false
	}

	for _, k := range []artifact.Kind{artifact.Mod, artifact.Zip} {
		c, err := m.Open(ctx, rd.request, mv, k)
		if err != nil {
			return false
		}
		c.Close()
	}
	return m.resolver.HasDirectory(ctx, mv, dir)
}
