package stored

import (
	"errors"
	"io"
	"net/http"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/gomod"
	"modmirror/mirror/guard"
	"modmirror/mirror/web/browse"
	"modmirror/mirror/web/layout"
)

// GoMod returns the stored go.mod of a version. The error may match [gomod.ErrTooLarge].
func (s *Modules) GoMod(r *http.Request, mv module.Version) ([]byte, error) {
	c, err := s.Open(r, mv, artifact.Mod)
	if err != nil {
		return nil, err
	}
	defer c.Close()

	if c.Size > gomod.MaxRead {
		return nil, gomod.ErrTooLarge
	}
	return io.ReadAll(c)
}

// Zip is an open zip. The caller must close it.
type Zip struct {
	*browse.Module
	io.Closer
}

// Zip opens the stored zip of a version. If the zip is refused or missing, the error is a
// [layout.Error] with a link to a page that explains the refusal or offers to fetch it.
//
// The caller must not hold a rendering slot (see [layout.Site.AcquireSlot]). Zip calls acquireSlot
// to get one if it has to read the zip's directory. Later operations on the zip do the same if
// their results are not cached.
func (s *Modules) Zip(r *http.Request, mv module.Version, acquireSlot browse.Turn) (*Zip, error) {
	content, err := s.Open(r, mv, artifact.Zip)
	if guard.IsRefusal(err) {
		content, err = s.openRefused(r, mv, err)
	}
	if artifact.IsAbsent(err) {
		err = &layout.Error{
			Status: http.StatusNotFound,
			Text:   "the files of " + mv.String() + " are not stored",
			Link:   layout.ModuleURL(mv.Path, mv.Version),
			Label:  "See the module's page",
			Fetch:  mv,
		}
	}
	if err != nil {
		return nil, err
	}

	m, err := s.config.Library.Open(mv, content.Manifest.Zip, content, acquireSlot)
	if errors.Is(err, browse.ErrDirectory) {
		err = layout.Errorf(http.StatusUnprocessableEntity,
			"the pages cannot show the zip of %s: %v; download it instead", mv, browse.ErrDirectory)
	}
	if err != nil {
		content.Close()
		return nil, err
	}
	return &Zip{Module: m, Closer: content}, nil
}
