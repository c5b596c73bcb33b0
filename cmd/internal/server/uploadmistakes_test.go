package server

import (
	"bytes"
	"io"
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"modmirror/cmd/e2e/harness"
	"modmirror/cmd/internal/api"
	"modmirror/cmd/internal/feature/removal"
	"modmirror/cmd/internal/feature/upload"
	"modmirror/mirror/artifact"
	"modmirror/mirror/auth"
	"modmirror/mirror/mirrortest"
	"modmirror/mirror/store/bucket"
	"modmirror/mirror/store/bucket/buckettest"
	"modmirror/mirror/store/gate"
	"modmirror/replicate/catalog"
	"modmirror/replicate/peer"
	"modmirror/replicate/tokens"
)

func TestUploadWithValidTokenIsRefused(t *testing.T) {
	withUploads(t, 1, func(s *uploadSite) {
		l, m := s.first(), sdkAt("v1.0.0")
		with := func(text string) []byte {
			return mirrortest.Zip(m, map[string]string{"go.mod": "module " + m.Path, "ci/env": "TOKEN=" + text})
		}

		people := l.n.logins.People
		cookie, session, err := people.SignIn(l.ctx, tokens.Identity{Name: "dev@example.com"}, "")
		s.site.must(err)
		personal, hash := catalog.NewPersonalSecret()
		_, err = people.Issue(l.ctx, new(tokens.ReaderOf(session)), tokens.Request{Hash: hash})
		s.site.must(err)

		for kind, secret := range map[string]string{
			"the upload's token": s.secret,
			"another token":      s.addToken(catalog.Token{Name: "reader", Read: []string{"*"}}),
			"a personal token":   personal,
			"a session":          cookie,
			"a cluster token":    peer.NewToken().String(),
		} {
			a := l.put("/upload", s.secret, bytes.NewReader(with(secret)))
			s.want(kind, a, 400, `"ci/env"`)
			if bytes.Contains(a.body, []byte(secret)) {
				s.t.Errorf("refusal of %s = %q, want it without the secret", kind, a.body)
			}
		}
		s.wantGet(s.nodes[0], zipPath(m), 404)

		expired := s.addToken(catalog.Token{Name: "old", Expires: time.Now().Add(time.Minute).Truncate(time.Second)})
		time.Sleep(time.Minute)
		example := new(catalog.Token{Name: "release"}).NewSecret()
		s.wantPut("/upload", with(expired+" "+example), 201)
	})
}

func TestUploadTakesTokenInFormsOfOtherProducts(t *testing.T) {
	withUploads(t, 1, func(s *uploadSite) {
		zip := uploadedZip(sdkAt("v1.0.0"), "")
		for name, form := range map[string]func(r *http.Request, token string){
			"bearer":        func(r *http.Request, token string) { r.Header.Set("Authorization", "bearer "+token) },
			"token":         func(r *http.Request, token string) { r.Header.Set("Authorization", "token "+token) },
			"API key":       func(r *http.Request, token string) { r.Header.Set("X-JFrog-Art-Api", token) },
			"user":          func(r *http.Request, token string) { r.SetBasicAuth(token, "") },
			"x-oauth-basic": func(r *http.Request, token string) { r.SetBasicAuth(token, "x-oauth-basic") },
			"?token":        func(r *http.Request, token string) { r.URL.RawQuery = "token=" + token },
			"?access_token": func(r *http.Request, token string) { r.URL.RawQuery = "access_token=" + token },
		} {
			for token, status := range map[string]int{s.secret: 201, "wrong": 401} {
				edit := func(r *http.Request) {
					r.Header.Del("Authorization")
					form(r, token)
				}
				s.want(name, s.first().put("/upload", "", bytes.NewReader(zip), edit), status)
			}
		}
	})
}

func TestSameFilesReplaceZipOnlyIfEveryCopyIsLost(t *testing.T) {
	withUploads(t, 3, func(s *uploadSite) {
		m, keeper := sdkAt("v1.0.0"), s.nodes[2]
		zip := uploadedZip(m, "")
		repacked := mirrortest.Repack(zip)
		wantServed := func(zip []byte) {
			s.t.Helper()
			for _, n := range s.nodes {
				s.wantGet(n, zipPath(m), 200, string(zip))
			}
		}
		lose := func(nodes ...*simNode) {
			for _, n := range nodes {
				s.site.must(os.Remove(harness.SomeBlob(s.t, n.data)))
			}
		}

		s.wantPut("/upload", zip, 201)
		wantServed(zip)
		keeper.fail(false)
		lose(s.nodes[:2]...)
		s.wantPut("/upload", repacked, 503, "remove --undo")

		s.restart()
		s.wantPut("/upload", repacked, 201)
		wantServed(zip)

		lose(s.nodes...)
		s.wantPut("/upload", repacked, 201, `"existed":true`)
		wantServed(repacked)
	})
}

func TestSameFilesDoNotReplaceZipInUnreadableBucket(t *testing.T) {
	withUploads(t, 1, func(s *uploadSite) {
		s.useBucket()
		s.restart()
		n, m := s.nodes[0], sdkAt("v1.0.0")
		zip := uploadedZip(m, "")
		repacked, object := mirrortest.Repack(zip), bucket.BlobName(artifact.DigestOf(zip))
		s.wantPut("/upload", zip, 201)
		time.Sleep(time.Minute) // for the backup

		s.bucket.Fail(buckettest.ErrDenied)
		s.site.must(os.Remove(harness.SomeBlob(s.t, n.data)))
		s.wantPut("/upload", repacked, 503, "bucket is readable")

		s.bucket.Archive(object)
		s.bucket.SetFault(nil)
		s.wantPut("/upload", repacked, 503, "bucket is readable")

		s.bucket.Set(object, nil)
		s.wantPut("/upload", repacked, 201)
		s.wantGet(n, zipPath(m), 200, string(repacked))
	})
}

func TestUploadRepairsLostLargeGoMod(t *testing.T) {
	withUploads(t, 1, func(s *uploadSite) {
		n, m := s.nodes[0], sdkAt("v1.0.0")
		goMod := "module " + m.Path + "\n// " + strings.Repeat("x", artifact.MaxInline) + "\n"
		zip := mirrortest.Zip(m, map[string]string{"go.mod": goMod})

		for _, again := range [][]byte{zip, mirrortest.Repack(zip)} {
			s.wantPut("/upload", zip, 201)
			for _, blob := range harness.StoredBlobs(s.t, n.data) {
				s.site.must(os.Remove(blob))
			}

			// The node cannot become complete, so wait only until it leads.
			s.stop()
			n.start()
			s.site.await(func() string {
				if s.lead() == nil || n.serving() == nil {
					return "the node does not lead"
				}
				return ""
			})

			s.wantPut("/upload", again, 201)
			s.wantGet(n, simKey{m, artifact.Mod}.path(), 200, goMod)
			s.wantGet(n, zipPath(m), 200, string(again))
		}
	})
}

func TestStoredVersionWithGitDirectoryReturnsOnlyIfLost(t *testing.T) {
	withUploads(t, 1, func(s *uploadSite) {
		n, m := s.nodes[0], sdkAt("v1.0.0")
		reader := s.addToken(catalog.Token{Name: "reader", Expires: time.Now().Add(time.Hour).Truncate(time.Second)})
		goMod := "module " + m.Path + "\n"
		root := m.String() + "/"
		zip := uncheckedZip(root+"go.mod", goMod, root+".git/config", reader)

		// This is the version as an older release has stored it.
		l := s.first()
		record := artifact.NewOwnRecord(m, mirrortest.ZipSum(zip), artifact.ModSum([]byte(goMod)))
		man, err := artifact.NewManifest(m, record)
		s.site.must(err)
		man.Zip, man.Mod = artifact.RefOf(zip), artifact.RefOf([]byte(goMod))
		s.site.must(l.n.modules.Gate.Admit(l.ctx, man, artifact.Zip, man.Zip, gate.Delivery{Body: bytes.NewReader(zip), Source: "test"}))
		_, err = newPublisher(l.n).CommitVersion(l.ctx, artifact.Publication{Manifest: man, Mod: []byte(goMod)})
		s.site.must(err)

		s.wantGet(n, zipPath(m), 200, string(zip))
		s.wantPut("/upload", zip, 400, "version control")

		s.site.must(os.Remove(harness.SomeBlob(s.t, n.data)))
		s.wantPut("/upload", uncheckedZip(root+"go.mod", goMod, root+".git/config", "other"), 400, "version control")
		s.wantPut("/upload", zip, 400, "a valid modmirror token")

		time.Sleep(time.Hour)
		s.wantPut("/upload", zip, 201)
		s.wantGet(n, zipPath(m), 200, string(zip))
	})
}

func TestRemovedNestedUploadYieldsToItsParent(t *testing.T) {
	withUploads(t, 1, func(s *uploadSite) {
		n, parent := s.nodes[0], sdkAt("v1.0.0")
		s.wantPut("/upload", mirrortest.Zip(parent, map[string]string{"go.mod": "module " + parent.Path, "api/v1/a.go": ""}), 201)

		s.rules.sim = s.sim
		// Only api is a directory of the parent.
		for dir, status := range map[string]int{"api": 404, "tools": 403} {
			nested := module.Version{Path: parent.Path + "/" + dir, Version: parent.Version}
			s.wantPut("/upload", uploadedZip(nested, ""), 201)
			s.rules.restrict(s.first(), &simRule{kind: simRemoval, name: "a mistake", version: nested}, false)

			s.wantGet(n, "/"+nested.Path+"/@latest", status, "a mistake")
			s.wantGet(n, "/"+nested.Path+"/@v/v1.0.0.info", status, "a mistake")
			s.wantGet(n, zipPath(nested), 403, "a mistake")
		}
	})
}

func TestRemovalNamesOtherUploadsOfItsCommit(t *testing.T) {
	withUploads(t, 1, func(s *uploadSite) {
		l := s.first()
		for version, commit := range map[string]string{
			"v0.8.0": "", "v0.9.0": "fedcba9876", "v1.0.0": "0123456789",
			"v1.0.0-rc.1": "0123456", "v1.0.0-rc.2": "0123456789 with local files",
		} {
			state := func(r *http.Request) { r.Header.Set(upload.CommitHeader, commit) }
			s.want(version, l.put("/upload", s.secret, bytes.NewReader(uploadedZip(sdkAt(version), "")), state), 201)
		}

		server := removal.Server{Raft: l.n.cluster.Raft, Catalog: l.n.catalog(), Private: l.n.privateModules}
		r := api.Request{Request: new(http.Request), Caller: &auth.Reader{Name: "token ops", Admin: true}}
		got, err := server.Remove(r, api.Removal{Module: sdkAt("").Path, Version: "v1.0.0", Reason: "a password"})

		want := []string{sdkAt("v1.0.0-rc.1").String(), sdkAt("v1.0.0-rc.2").String()}
		if err != nil || !slices.Equal(got.SameCommit, want) {
			s.t.Errorf("SameCommit = %q, %v, want %q", got.SameCommit, err, want)
		}
		if want := []string{sdkAt("v0.8.0").String()}; !slices.Equal(got.UnknownCommit, want) {
			s.t.Errorf("UnknownCommit = %q, want %q", got.UnknownCommit, want)
		}

		got, err = server.Remove(r, api.Removal{Module: sdkAt("").Path, Version: "v0.8.0", Reason: "a password"})
		want = append([]string{sdkAt("v0.9.0").String()}, want...)
		if err != nil || len(got.SameCommit) > 0 || !slices.Equal(got.UnknownCommit, want) {
			s.t.Errorf("the removal of an upload without a commit = %+v, %v, want UnknownCommit %q", got, err, want)
		}
	})
}

func TestUploadReservesItsDiskSpace(t *testing.T) {
	withUploads(t, 1, func(s *uploadSite) {
		l, zip := s.first(), uploadedZip(sdkAt("v1.0.0"), "")
		// Simulated time stands still during this function, so both calls use one measurement.
		claimAll := func() error {
			status := l.n.disk.Status()
			return l.n.disk.Err(int64(status.Free - min(100<<20, status.Total/50)))
		}

		var during error
		body := io.MultiReader(bytes.NewReader(zip[:100]), onRead(func() { during = claimAll() }), bytes.NewReader(zip[100:]))
		s.want("the upload", l.put("/upload", s.secret, body, func(r *http.Request) { r.ContentLength = int64(len(zip)) }), 201)

		time.Sleep(time.Second)
		if after := claimAll(); during == nil || after != nil {
			s.t.Errorf("a request for all free space = %v during the upload and %v after it, want only the first to fail", during, after)
		}
	})
}
