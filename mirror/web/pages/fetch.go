package pages

import (
	"cmp"
	"errors"
	"net/http"
	"path"
	"strings"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/web/layout"
)

const (
	maxModuleDepth = 12      // parent paths with more elements than this are not tried as modules
	maxFormBytes   = 1 << 10 // size limit for the form that requests a fetch
)

// fetch fetches a module on the user's behalf, and redirects to its page. The target may also be a
// package within the module.
func (s *overviewHandler) fetch(w http.ResponseWriter, r *http.Request, target module.Version) error {
	form, err := layout.ReadForm(w, r, maxFormBytes)
	if err != nil {
		return err
	}

	version := strings.TrimPrefix(strings.TrimSpace(form.Get("version")), "@")
	if version != "" && version != "latest" {
		target.Version = version
	}
	if _, err := module.EscapeVersion(target.Version); err != nil && target.Version != "" {
		return layout.BadRequest("%q is not a version, a branch or a commit", target.Version)
	}
	if err := s.Modules.MayRead(r, target.Path); err != nil {
		return err
	}

	mv, err := s.fetchContaining(r, target)
	if err != nil {
		e := *layout.ErrorOf(err)
		e.Link = layout.ModuleURL(mv.Path, mv.Version)
		e.Label = "Back to the module"
		if refused, ok := errors.AsType[*artifact.PolicyError](err); ok {
			e.Link = layout.RefusedURL(mv.Path, refused.Module.Version)
			e.Label = "What you can do"
		} else if e.Status == http.StatusNotFound && mv.Version == "" {
			e.Link = ""
			e.Fetch = target
			e.Search = path.Base(target.Path)
		}
		return &e
	}

	to := layout.ModuleURL(mv.Path, mv.Version)
	if layout.WantsJSON(r) {
		to += "?format=json"
	} else if mv.Path != target.Path {
		to = layout.PackageURL(target.Path, mv.Version)
	}
	layout.Redirect(w, r, to)
	return nil
}

// fetchContaining fetches the module that contains a package, trying each prefix of the import path
// from longest to shortest. If no module contains the package, the error is returned together with
// the longest prefix that is a module.
func (s *overviewHandler) fetchContaining(r *http.Request, target module.Version) (module.Version, error) {
	var longest module.Version
	var notFoundErr error
	for p := target.Path; p != "."; p = path.Dir(p) {
		mayBeModule := strings.Count(p, "/") < maxModuleDepth && module.CheckPath(p) == nil
		if p != target.Path && (!mayBeModule || s.Modules.MayRead(r, p) != nil) {
			continue
		}

		version, err := s.Modules.Fetch(r, module.Version{Path: p, Version: target.Version})
		mv := module.Version{Path: p, Version: version}
		switch {
		case artifact.IsAbsent(err), errors.Is(err, artifact.ErrBadRequest):
			notFoundErr = cmp.Or(notFoundErr, err)
		case err != nil:
			return mv, err
		case p == target.Path || s.hasDirectory(r, mv, dirIn(p, target.Path)):
			return mv, nil
		default:
			longest = cmp.Or(longest, mv)
		}
	}

	if longest.Path == "" {
		return module.Version{Path: target.Path}, notFoundErr
	}
	return longest, layout.NotFound("%s has no package %s", longest, target.Path)
}

func (s *overviewHandler) hasDirectory(r *http.Request, mv module.Version, dir string) bool {
	zip, err := s.Modules.Zip(r, mv, s.Site.SlotAcquirer(r))
	if err != nil {
		// Assume that the directory exists. The package's page will then report the error.
		return true
	}
	defer zip.Close()

	return len(zip.Files(dir)) > 0
}
