package mirror

import (
	"errors"
	"net/http"
	"strings"

	"modmirror/mirror/artifact"
	"modmirror/mirror/store/repack"
)

// UncompressedPrefix is the URL prefix under which the GOPROXY protocol serves uncompressed zips.
const UncompressedPrefix = "/uncompressed"

// Uncompressed returns the handler for /uncompressed/. It serves the GOPROXY protocol, and passes
// checksum database requests to sumDB, which comes from [Mirror.SumDB]. It offers no other routes,
// because a client could then reach a route that a load balancer blocks by path, simply by putting
// /uncompressed in front of it.
func (m *Mirror) Uncompressed(sumDB http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		stripped, u := *r, *r.URL
		u.Path = strings.TrimPrefix(u.Path, UncompressedPrefix)
		u.RawPath = strings.TrimPrefix(u.RawPath, UncompressedPrefix)
		stripped.URL = &u

		if strings.HasPrefix(strings.TrimPrefix(u.EscapedPath(), artifact.CachedOnlyPrefix), "/sumdb/") {
			sumDB.ServeHTTP(w, &stripped)
			return
		}
		m.serve(w, &stripped, Options{Repeat: true}, m.serveUncompressed)
	})
}

func (m *Mirror) serveUncompressed(w *response, r *http.Request) error {
	if len(r.URL.Path) <= len("/") {
		w.class = classPage
		SendText(w, r, "Set GOPROXY to this URL to get module zips without compression. go.sum stays the same.\n")
		return nil
	}

	w.uncompressed = true
	err := m.serveModule(w, r)
	if err == nil && w.class == classInfo {
		// Start repacking now, because "go mod download" requests the infos of the selected
		// versions and then their zips. A go.mod request does not predict a download, because the
		// go command also reads the go.mod of many versions that it does not select.
		if req, err := artifact.ParseRequest(r.URL.EscapedPath()); err == nil {
			m.config.Repacked.Expect(req.Module)
		}
	}
	return err
}

// hotPath returns the key in the [hotCache] for a request path. Repacked zips get a prefix that no
// request path can have, so that they do not collide with the originals.
func (w *response) hotPath(path string) string {
	if w.uncompressed && strings.HasSuffix(path, ".zip") {
		return "uncompressed " + path
	}
	return path
}

// sendRepacked sends the repacked (uncompressed) form of a committed zip. If there is no such form,
// or it cannot be read, it sends the original.
func (m *Mirror) sendRepacked(w *response, req artifact.Request, path string, original *openResult) error {
	ctx := w.request.Context()
	zip, repackErr := m.config.Repacked.Open(ctx, req.Module, original.Ref.Digest)
	repacked := *original
	repacked.Bytes = nil
	repacked.File = zip.File
	repacked.Ref.Size = zip.Size
	repacked.etag = zip.ETag
	// Use a closure, so that Close sees the changes that Load makes below.
	defer func() { repacked.Close() }()

	suspect := errors.Is(repackErr, artifact.ErrDamaged)
	if suspect {
		m.config.Store.ForgetVerified(original.Ref.Digest) // make m.open below verify and repair the original
	}
	if suspect || original.epoch != m.guard.Epoch() { // the rules may have changed during the repacking
		reopened, err := m.open(ctx, &w.reader, req)
		if err != nil {
			reopened.Close() // the file may be open even though there is an error
			return err
		}
		defer reopened.Close()
		original = &reopened
	}

	if err := ctx.Err(); err != nil {
		return err
	}
	if err := w.watch.Err(); err != nil {
		return err
	}

	if repackErr == nil {
		repackErr = repacked.Load(maxHot)
	}
	switch {
	case repackErr == nil:
		return m.sendArtifact(w, req, path, &repacked)
	case errors.Is(repackErr, repack.ErrUnchanged):
		return m.sendArtifact(w, req, path, original)
	}

	// Repacking failed, so send the original. It must not be cached, because other nodes and later
	// requests will serve the repacked zip at this URL.
	w.zip = new(req.Module)
	w.sendUncacheable(typeZip, original.Artifact)
	return nil
}
