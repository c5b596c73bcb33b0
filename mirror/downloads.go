package mirror

import (
	"bytes"
	"cmp"
	"errors"
	"io"
	"net/http"
	"strconv"
	"strings"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/toolchain"
	"modmirror/mirror/store/dl"
)

const downloadsPrefix = "/dl/"

// Downloads returns the handler for /dl/, which serves Go itself; see package dl. For the rules and
// the ledger, a download is a request for the zip of the toolchain module.
func (m *Mirror) Downloads() http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		m.serve(w, withoutGitHubToken(r), Options{Repeat: true}, m.serveDownload)
	})
}

// withoutGitHubToken handles the header "Authorization: token X" of actions/setup-go. By default, X
// is the job's GitHub token, which must reach no log, verifier or centre. Only a token in the
// mirror's own format is kept.
func withoutGitHubToken(r *http.Request) *http.Request {
	scheme, token, _ := strings.Cut(r.Header.Get("Authorization"), " ")
	if !strings.EqualFold(scheme, "token") {
		return r
	}

	r = r.Clone(r.Context())
	r.Header.Del("Authorization")
	if strings.HasPrefix(token, "mmt_") {
		r.Header.Set("Authorization", "Bearer "+token)
	}
	return r
}

func (m *Mirror) serveDownload(w *response, r *http.Request) error {
	if err := m.mayRead(&w.reader, toolchain.Path); err != nil {
		return err
	}

	name := strings.TrimPrefix(r.URL.Path, downloadsPrefix)
	if name == "" {
		return m.sendReleases(w, r)
	}
	t, ok := dl.ParseName(name)
	if !ok {
		return artifact.NotExist("%.80q is not an archive such as go1.26.1.linux-amd64.tar.gz, or .zip for Windows", name)
	}

	// If setup-go cannot read the index, it requests "go-version: 1.26" as go1.26.
	if toolchain.IsSeries(t.Release) {
		listed, err := m.listToolchains(w, r)
		if err != nil {
			return err
		}
		newest := toolchain.Newest(toolchain.Releases(listed, t.Platform), t.Release)
		t.Release = cmp.Or(newest, toolchain.First(t.Release))
	}
	return m.sendToolchain(w, r, t)
}

func (m *Mirror) openToolchain(w *response, r *http.Request, req artifact.Request) (openResult, error) {
	req.CachedOnly = artifact.FetchDisabled(r)
	w.class = classOf(req)

	c, err := m.open(r.Context(), &w.reader, req)
	w.outcome = c.Outcome
	return c, err
}

func (m *Mirror) listToolchains(w *response, r *http.Request) ([]toolchain.Toolchain, error) {
	c, err := m.openToolchain(w, r, artifact.Request{Op: artifact.OpList, Module: module.Version{Path: toolchain.Path}})
	if artifact.IsAbsent(err) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	return toolchain.ParseList(c.answer.Body), nil
}

func (m *Mirror) sendReleases(w *response, r *http.Request) error {
	listed, err := m.listToolchains(w, r)
	if err != nil {
		return err
	}

	index := dl.Index(listed)
	if r.URL.Query().Get("include") != "all" {
		index = dl.Current(index)
	}
	return SendJSON(w, r, index)
}

func (m *Mirror) sendToolchain(w *response, r *http.Request, t toolchain.Toolchain) error {
	c, err := m.openToolchain(w, r, artifact.Request{Op: artifact.OpArtifact, Module: t.Module(), Kind: artifact.Zip})
	if err != nil {
		c.Close() // the file may be open even though there is an error
		return err
	}
	defer c.Close()

	zip := io.ReaderAt(bytes.NewReader(c.Bytes))
	if c.File != nil {
		zip = c.File
	}
	archive, err := dl.Open(r.Context(), t, zip, c.Ref.Size)
	if err == nil {
		w.zip = new(t.Module())
		w.err = w.sendArchive(archive, c.Uncommitted) // the client detects truncation from Content-Length
	}

	if errors.Is(cmp.Or(err, w.err), artifact.ErrDamaged) {
		m.config.Store.ForgetVerified(c.Ref.Digest) // the next request verifies and repairs the zip
	}
	return err
}

func (w *response) sendArchive(archive *dl.Archive, uncommitted bool) error {
	h := setHeaders(w, []string{archive.ContentType}, shortCached)
	h.Set("Content-Length", strconv.FormatInt(archive.Size, 10))
	if uncommitted {
		h.Set("Modmirror-Committed", "false")
	}

	setWriteTimeout(w, sendTime(archive.Size))
	w.WriteHeader(http.StatusOK)
	if w.request.Method == http.MethodHead {
		return nil
	}
	return archive.Send(w)
}
