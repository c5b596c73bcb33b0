// Package dl serves Go itself at /dl/, in the form of go.dev/dl. Package mirror/store/dl turns the
// zip of a toolchain module into that archive. For the rules and the ledger, a download is a request
// for the zip.
package dl

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"net/http"
	"strings"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror"
	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/toolchain"
	"modmirror/mirror/fetch"
	"modmirror/mirror/fetch/resolve"
	"modmirror/mirror/store"
	"modmirror/mirror/store/dl"
)

const prefix = "/dl/"

// Config has the parts that /dl/ needs. All are required.
type Config struct {
	Mirror   *mirror.Mirror
	Resolver *resolve.Resolver
	Fetcher  *fetch.Fetcher
	Store    *store.Store
}

type server struct {
	Config
	sums    *dl.Sums
	indexes *dl.Indexes
}

// Handler returns the handler for /dl/.
func Handler(c Config) http.Handler {
	s := server{c, dl.NewSums(), dl.NewIndexes()}
	return c.Mirror.Handle(mirror.Options{Repeat: true}, s.serve)
}

// AcceptSetupGo lets a request for /dl/ carry its token in the form of actions/setup-go. It must wrap
// everything that identifies clients, including the access log.
func AcceptSetupGo(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { next.ServeHTTP(w, withoutGitHubToken(r)) })
}

// withoutGitHubToken handles the header "Authorization: token X" of actions/setup-go. By default, X
// is the job's GitHub token, which must reach no log, verifier or centre. Only a token in the
// mirror's own format is kept.
func withoutGitHubToken(r *http.Request) *http.Request {
	scheme, token, _ := strings.Cut(r.Header.Get("Authorization"), " ")
	if !strings.EqualFold(scheme, "token") || !strings.HasPrefix(r.URL.Path, prefix) {
		return r
	}

	r = r.Clone(r.Context())
	r.Header.Del("Authorization")
	if strings.HasPrefix(token, "mmt_") {
		r.Header.Set("Authorization", "Bearer "+token)
	}
	return r
}

func (s server) serve(w mirror.Exchange, r *http.Request) error {
	if err := w.MayRead(toolchain.Path); err != nil {
		return err
	}

	if r.URL.Path == prefix {
		return s.sendReleases(w, r)
	}
	name, isSum := strings.CutSuffix(strings.TrimPrefix(r.URL.Path, prefix), dl.SumSuffix)
	t, ok := dl.ParseName(name)
	if !ok {
		return artifact.NotExist("%.80q is not an archive such as go1.27.5.linux-amd64.tar.gz, or .zip for Windows", name)
	}

	// If setup-go cannot read the index, it requests "go-version: 1.26" as go1.26.
	if toolchain.IsSeries(t.Release) {
		list, err := listToolchains(w)
		if err != nil {
			return err
		}
		newest := toolchain.Newest(toolchain.Releases(toolchain.ParseList(list), t.Platform), t.Release)
		t.Release = cmp.Or(newest, toolchain.First(t.Release))
	}
	return s.sendToolchain(w, r, t, isSum)
}

func listToolchains(w mirror.Exchange) ([]byte, error) {
	c, err := w.Open(artifact.Request{Op: artifact.OpList, Module: module.Version{Path: toolchain.Path}})
	if artifact.IsAbsent(err) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	defer c.Close()

	return io.ReadAll(c)
}

func (s server) sendReleases(w mirror.Exchange, r *http.Request) error {
	list, err := listToolchains(w)
	if err != nil {
		return err
	}

	deadline := time.Now().Add(s.Resolver.Settings().StaleWait)
	body, err := s.indexes.Encode(r.Context(), func() []dl.Release {
		listed := toolchain.ParseList(list)
		index := dl.Index(listed, s.archiveSumsOf(r.Context(), listed, deadline))
		if r.URL.Query().Get("include") != "all" {
			return dl.Current(index)
		}
		return index
	})
	if err == nil {
		mirror.SendEncodedJSON(w, r, body)
	}
	return err
}

// archiveSumsOf returns the hashes of the listed toolchains that this node stores. It fetches
// nothing. Each new hash takes about a second, so after the deadline it leaves the rest to the next
// request.
func (s server) archiveSumsOf(ctx context.Context, listed []toolchain.Toolchain,
	deadline time.Time) map[toolchain.Toolchain]string {
	sums := map[toolchain.Toolchain]string{}
	for _, t := range listed {
		man, err := s.Resolver.Manifest(ctx, t.Module())
		if err != nil || man.Zip.IsZero() {
			continue
		}

		sum, ok := s.sums.Known(man.Zip)
		if !ok && time.Now().Before(deadline) {
			// After an error, the index has no hash. A download of the archive reports the cause.
			if zip, err := s.Fetcher.OpenLocalZip(ctx, t.Module()); err == nil {
				sum, _ = s.sums.Of(ctx, t, readerAt(zip), zip.Ref)
				zip.Close()
			}
		}
		sums[t] = sum
	}
	return sums
}

func readerAt(a fetch.Artifact) io.ReaderAt {
	if a.File != nil {
		return a.File
	}
	return bytes.NewReader(a.Bytes)
}

// sendToolchain sends the archive of t, or only its hash.
func (s server) sendToolchain(w mirror.Exchange, r *http.Request, t toolchain.Toolchain, onlySum bool) error {
	zip, err := w.Open(artifact.Request{Op: artifact.OpArtifact, Module: t.Module(), Kind: artifact.Zip})
	if err != nil {
		return err
	}
	defer zip.Close()

	if onlySum {
		sum, err := s.sums.Of(r.Context(), t, zip.File, zip.Ref)
		if err != nil {
			return s.noteDamage(zip, err)
		}
		_ = w.SendFile("text/plain; charset=utf-8", int64(len(sum)), func(w io.Writer) error {
			_, _ = io.WriteString(w, sum) // the client detects truncation from Content-Length
			return nil
		})
		return nil
	}

	archive, err := dl.Open(r.Context(), t, zip.File, zip.Ref)
	if err != nil {
		return s.noteDamage(zip, err)
	}
	if zip.Uncommitted {
		w.Header().Set("Modmirror-Committed", "false")
	}

	w.CountAsDownload(t.Module())
	_ = s.noteDamage(zip, w.SendFile(archive.ContentType, archive.Size, archive.Send)) // the response has begun
	return nil
}

// noteDamage returns err. If the zip is damaged, the next request verifies and repairs it.
func (s server) noteDamage(zip *mirror.Content, err error) error {
	if errors.Is(err, artifact.ErrDamaged) {
		s.Store.ForgetVerified(zip.Ref.Digest)
		dl.Forget(zip.Ref)
	}
	return err
}
