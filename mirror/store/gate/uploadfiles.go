package gate

import (
	"archive/zip"
	"context"
	"fmt"
	"io"
	"path"
	"strings"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/gomod"
	"modmirror/mirror/store"
	"modmirror/mirror/upstream/git/lfs"
)

// filesCheck is [Gate.checkNewFiles] or [artifact.CheckSecrets].
type filesCheck func(context.Context, *zip.Reader, module.Version, artifact.Secrets) error

// checkNewFiles calls [artifact.CheckUploadedFiles]. It also refuses the pointers that a checkout
// without git-lfs has in place of its files, because programs would be built with them.
func (g *Gate) checkNewFiles(ctx context.Context, z *zip.Reader, mv module.Version, secrets artifact.Secrets) error {
	if err := artifact.CheckUploadedFiles(ctx, z, mv, secrets); err != nil {
		return err
	}
	if entry := g.config.Private.Of(mv.Path); entry != nil && entry.TakesPointers {
		return nil
	}

	name, err := lfs.FindUnresolved(ctx, z, mv.String()+"/")
	if err != nil {
		return fmt.Errorf("read a draft back: %v: %w", err, artifact.ErrUnavailable)
	}
	if name != "" {
		return artifact.BadRequest("the file %.100q is a Git LFS pointer, and lacks its content; "+
			"install git-lfs, run `git lfs install && git lfs pull`, and pack the module again. "+
			"If builds do not need such files, the operator can add `lfs: pointers` to the private entry", name)
	}
	return nil
}

// checkUploadedFiles applies the rules for uploads to a valid module zip, and returns its go.mod.
// They are stricter than those for other sources, because the publisher can still fix a mistake.
func (g *Gate) checkUploadedFiles(ctx context.Context, d *store.Draft, u Upload, check filesCheck) ([]byte, error) {
	release, err := artifact.ReserveZip(ctx, d, d.Size())
	if err != nil {
		return nil, err
	}
	defer release()
	z, err := zip.NewReader(d, d.Size())
	if err != nil {
		return nil, err
	}

	mv := u.Module
	if err := check(ctx, z, mv, u.Secrets); err != nil {
		return nil, err
	}

	var goMod *zip.File
	prefix := mv.String() + "/"
	for _, f := range z.File {
		name := strings.TrimPrefix(f.Name, prefix)
		importPath := path.Join(mv.Path, path.Dir(name))
		switch {
		case name == "go.mod":
			goMod = f
		case path.Ext(name) == ".go" && !g.config.Private.IsFromUploads(importPath):
			return nil, artifact.BadRequest("the zip has the package %s, whose path belongs to another source; "+
				"leave out that directory", importPath)
		}
	}

	if goMod == nil {
		return nil, artifact.BadRequest("the zip has no %sgo.mod; run go mod init %s", prefix, mv.Path)
	}
	return readUploadedMod(goMod, mv)
}

func readUploadedMod(f *zip.File, mv module.Version) ([]byte, error) {
	if f.UncompressedSize64 > gomod.MaxRead {
		return nil, artifact.BadRequest("the go.mod is larger than %d MiB; shorten it", gomod.MaxRead>>20)
	}
	r, err := f.Open()
	if err != nil {
		return nil, err
	}
	defer r.Close()
	data, err := io.ReadAll(r)
	if err != nil {
		return nil, fmt.Errorf("read a draft back: %v: %w", err, artifact.ErrUnavailable)
	}

	parsed, err := gomod.Parse(data)
	if err != nil {
		return nil, artifact.BadRequest("the go.mod is invalid; go mod tidy shows what to fix")
	}
	if parsed.Module != mv.Path {
		return nil, artifact.BadRequest("the go.mod names the module %.200q, but the upload is for %s; make them equal",
			parsed.Module, mv.Path)
	}
	return data, nil
}
