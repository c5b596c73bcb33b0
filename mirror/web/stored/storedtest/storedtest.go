// Package storedtest fakes a node's stored modules, for testing the web pages.
//
// Modules under [Private] require the header "Authorization: Bearer reader" or "Bearer admin". Any
// other credential counts as a valid login without access to them.
package storedtest

import (
	"archive/zip"
	"bytes"
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror"
	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/modfacts"
	"modmirror/mirror/artifact/modquery"
	"modmirror/mirror/fetch/choose"
	"modmirror/mirror/fetch/traits"
	"modmirror/mirror/web/browse"
	"modmirror/mirror/web/stored"
)

// Private is the path prefix of all private modules.
const Private = "corp.example.com/"

// Released is the default release time of a version.
var Released = time.Date(2026, 11, 26, 11, 0, 0, 0, time.UTC)

// Fake implements [stored.Viewer].
type Fake struct {
	Reviews atomic.Int32 // counts the calls of OpenRefused

	mu       sync.Mutex // guards the fields below
	versions map[module.Version]*Version
	audit    []string
}

// Version is a module version in a Fake. A test may modify it before making requests.
type Version struct {
	Mod, Zip   []byte // file contents; if Zip is nil, only the go.mod is stored
	Info       []byte // may be nil
	Refusal    error
	Advisories []stored.Advisory
	Upstream   bool          // the version is not stored yet, but can be fetched
	Withdrawn  bool          // its source no longer lists it
	Branch     string        // a branch name that resolves to this version
	Age        time.Duration // subtracted from [Released] to give this version's release time
}

// New returns a Fake without modules.
func New() *Fake { return &Fake{versions: map[module.Version]*Version{}} }

// Modules returns a [stored.Modules] backed by the fake.
func (f *Fake) Modules() *stored.Modules {
	return stored.New(stored.Config{
		Viewer:     f,
		Node:       f,
		Library:    browse.NewLibrary(16 << 20),
		Advisories: func(_ *http.Request, mv module.Version) []stored.Advisory { return f.lookup(mv).Advisories },
		Admin:      adminName,
		Audit:      f.recordAudit,
	})
}

func adminName(r *http.Request) string {
	if r.Header.Get("Authorization") == "Bearer admin" {
		return "admin"
	}
	return ""
}

func (f *Fake) recordAudit(_ context.Context, actor, action, reason string) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.audit = append(f.audit, actor+": "+action+": "+reason)
	return nil
}

// Audit returns the audit records written so far.
func (f *Fake) Audit() []string {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.Clone(f.audit)
}

// Add stores the version "path@version". The files argument maps file names to their contents.
func (f *Fake) Add(pathVersion string, files map[string]string) *Version {
	path, version, _ := strings.Cut(pathVersion, "@")

	var b bytes.Buffer
	z := zip.NewWriter(&b)
	for _, name := range slices.Sorted(maps.Keys(files)) {
		w, _ := z.Create(pathVersion + "/" + name) // writes to memory do not fail
		_, _ = w.Write([]byte(files[name]))
	}
	_ = z.Close()

	v := &Version{Mod: []byte(cmp.Or(files["go.mod"], "module "+path+"\n")), Zip: b.Bytes()}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.versions[module.Version{Path: path, Version: version}] = v
	return v
}

// All returns all versions, without checking access rights.
func (f *Fake) All() []module.Version {
	f.mu.Lock()
	defer f.mu.Unlock()
	all := slices.Collect(maps.Keys(f.versions))
	module.Sort(all)
	return all
}

// lookup returns a copy of a version. An unknown version is reported as not stored.
func (f *Fake) lookup(mv module.Version) Version {
	f.mu.Lock()
	defer f.mu.Unlock()
	if v := f.versions[mv]; v != nil {
		return *v
	}
	return Version{Upstream: true}
}

// MayRead implements [stored.Viewer].
func (f *Fake) MayRead(r *http.Request, path string) error {
	login := r.Header.Get("Authorization")
	switch {
	case !strings.HasPrefix(path, Private), login == "Bearer reader", login == "Bearer admin":
		return nil
	case login == "":
		return artifact.ErrLogin
	}
	return artifact.ErrPolicy
}

// Shows implements [stored.Viewer].
func (f *Fake) Shows(r *http.Request, mv module.Version) bool {
	return f.MayRead(r, mv.Path) == nil && !f.lookup(mv).Upstream
}

// Versions implements [stored.Viewer].
func (f *Fake) Versions(r *http.Request, path string, onlyHeld bool) (versions []string, err error) {
	for _, mv := range f.All() {
		isListed := !onlyHeld || f.lookup(mv).Zip != nil
		if mv.Path == path && isListed && f.Shows(r, mv) {
			versions = append(versions, mv.Version)
		}
	}
	return versions, f.MayRead(r, path)
}

// Listed implements [stored.Viewer].
func (f *Fake) Listed(r *http.Request, path string) (versions []string, err error) {
	for _, mv := range f.All() {
		if mv.Path == path {
			versions = append(versions, mv.Version)
		}
	}
	return versions, f.MayRead(r, path)
}

// Recommended returns the newest listed version that is not refused.
func (f *Fake) Recommended(r *http.Request, path string, listed []string, _ *artifact.PolicyError) (string, error) {
	versions := slices.DeleteFunc(slices.Clone(listed), func(v string) bool {
		status, err := f.Status(r, module.Version{Path: path, Version: v})
		return err != nil || status.Refusal != nil
	})
	if len(versions) == 0 {
		return "", nil
	}
	return slices.MaxFunc(versions, modquery.CompareLatest), nil
}

// Offer implements [stored.Viewer].
func (f *Fake) Offer(r *http.Request, path string, mayShow func(string) bool) (choose.Offer, error) {
	all, err := f.Versions(r, path, stored.AllStored)
	if err != nil {
		return choose.Offer{}, err
	}
	withZip, _ := f.Versions(r, path, stored.OnlyWithZip)
	listed, _ := f.Listed(r, path)

	return f.choose(choose.View{
		Want: choose.Page, Path: path,
		List: &choose.Reply{Listed: listed}, Latest: &choose.Reply{IsAbsent: true},
		Sets:       map[choose.Set][]string{choose.Published: all, choose.Held: withZip},
		Candidates: slices.DeleteFunc(slices.Clone(all), func(v string) bool { return mayShow != nil && !mayShow(v) }),
	}), nil
}

// Offered implements [stored.Viewer].
func (f *Fake) Offered(r *http.Request, path string) ([]string, error) {
	offer, err := f.Offer(r, path, nil)
	return offer.Versions, err
}

// BestStored is like [mirror.Viewer.BestStored].
func (f *Fake) BestStored(path string, all, candidates []string) string {
	sets := map[choose.Set][]string{choose.Published: all, choose.Held: nil}
	return f.choose(choose.View{Want: choose.BestStored, Path: path, Sets: sets, Candidates: candidates}).Shown
}

// choose completes a view, and returns its offer.
func (f *Fake) choose(view choose.View) choose.Offer {
	versions := view.Sets[choose.Published]
	if view.List != nil {
		versions = slices.Concat(versions, view.List.Listed)
	}

	var rules choose.Rules
	var news modfacts.News
	for _, name := range versions {
		v := f.lookup(module.Version{Path: view.Path, Version: name})
		choose.Put(&rules.Rulings, name, choose.Ruling{IsDenied: v.Refusal != nil})
		choose.Put(&rules.Checks, name, choose.Verdict{Err: v.Refusal, IsRefusal: v.Refusal != nil})
		choose.Put(&view.GoMods, name, choose.GoMod{GoMod: modquery.ParseGoMod(view.Path, v.Mod), IsFinal: v.Mod != nil})
		if v.Withdrawn && !slices.Contains(news.Untagged, name) {
			news.Untagged = append(news.Untagged, name)
		}
	}

	view.Source = &traits.Traits{CanBeAsked: true, IsPublic: true, HasFacts: true}
	view.Client.CachedOnly = true
	view.Facts, view.Rules = new(modfacts.Facts{}.After(news)), &rules

	offer, need := choose.Choose(view)
	if need.Kind != choose.Nothing {
		panic(fmt.Sprintf("the fake does not supply %+v", need))
	}
	return offer
}

// Status implements [stored.Viewer].
func (f *Fake) Status(r *http.Request, mv module.Version) (s mirror.Status, err error) {
	if err := f.MayRead(r, mv.Path); err != nil {
		return s, err
	}

	v := f.lookup(mv)
	s.Module, s.Refusal, s.Withdrawn = mv, v.Refusal, v.Withdrawn
	if !v.Upstream {
		s.Released = Released.Add(-v.Age)
		s.ModSum, s.ZipSum = "h1:mod"+mv.Version, "h1:zip"+mv.Version
		s.Mod = artifact.RefOf(v.Mod)
		s.Record = artifact.Record{Database: "sum.example.com", ID: 44212345, Text: []byte("record")}
		if v.Info != nil {
			s.Info = artifact.RefOf(v.Info)
		}
		if v.Zip != nil {
			s.Zip = artifact.RefOf(v.Zip)
		}
	}
	return s, nil
}

// Open implements [stored.Viewer].
func (f *Fake) Open(r *http.Request, mv module.Version, k artifact.Kind) (*mirror.Content, error) {
	if k == artifact.Mod {
		return f.open(r, mv, f.lookup(mv).Mod)
	}
	if k == artifact.Info {
		return f.open(r, mv, f.lookup(mv).Info)
	}
	if err := f.MayRead(r, mv.Path); err != nil {
		return nil, err
	}
	if err := f.lookup(mv).Refusal; err != nil {
		return nil, err
	}
	return f.OpenRefused(r, mv)
}

// OpenRefused implements [stored.Viewer].
func (f *Fake) OpenRefused(r *http.Request, mv module.Version) (*mirror.Content, error) {
	f.Reviews.Add(1)
	return f.open(r, mv, f.lookup(mv).Zip)
}

func (f *Fake) open(r *http.Request, mv module.Version, data []byte) (*mirror.Content, error) {
	s, err := f.Status(r, mv)
	if err != nil {
		return nil, err
	}
	if data == nil || s.Record.IsZero() {
		return nil, artifact.NotExist("%s: not stored", mv)
	}
	return &mirror.Content{File: file{bytes.NewReader(data)}, Size: int64(len(data)), Manifest: s.Manifest}, nil
}

type file struct{ *bytes.Reader }

func (file) Close() error { return nil }

// Fetch implements [stored.Viewer].
func (f *Fake) Fetch(r *http.Request, mv module.Version) (string, error) {
	listed, err := f.Listed(r, mv.Path)
	if err != nil {
		return "", err
	}

	if mv.Version == "" && len(listed) > 0 {
		mv.Version = listed[len(listed)-1]
	}
	if err := f.lookup(mv).Refusal; err != nil {
		return "", err
	}
	if !slices.Contains(listed, mv.Version) {
		return "", artifact.NotExist("%s: not found", mv)
	}

	f.mu.Lock()
	defer f.mu.Unlock()
	f.versions[mv].Upstream = false
	return mv.Version, nil
}
