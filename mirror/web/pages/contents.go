package pages

import (
	"errors"
	"net/http"
	"slices"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/gomod"
	"modmirror/mirror/guard"
	"modmirror/mirror/web/browse"
	"modmirror/mirror/web/layout"
	"modmirror/mirror/web/markdown"
	"modmirror/mirror/web/stored"
)

// Limits on the files shown on the overview page. If the page omits something, it says so and links
// to the source. Sizes are in bytes, per file.
const (
	maxReadme   = 512 << 10
	maxLicence  = 64 << 10
	maxLicences = 8
)

// contents holds the cacheable parts of the overview page, which depend only on a version's files.
type contents struct {
	GoMod        goMod
	Readme       *textFile
	Licence      string
	Licences     []textFile
	Packages     []browse.Package
	MorePackages int
}

type contentsKey struct {
	module  module.Version
	base    linkBase // the README's links depend on it
	withZip bool
}

// contentsOf returns the go.mod, README, licences and packages for v's overview page. If v is
// refused or has no zip, it reads only the go.mod. Opening a refused zip creates an audit record,
// and an admin should be able to check a version's status without leaving one.
func (s *overviewHandler) contentsOf(r *http.Request, v *stored.Version, base linkBase) (*contents, error) {
	key := contentsKey{module: v.Module, base: base, withZip: v.State() == stored.Verified}

	// If a version is refused although no rule or removal applies, its files may come from an
	// unrelated module that uses the same path. In that case, not even its go.mod is shown.
	isShadowed := v.Refusal != nil && v.Rule() == nil && v.Removal() == nil
	if !key.withZip && (v.Mod.IsZero() || isShadowed) {
		return new(contents), nil
	}

	// A cache entry is out of date if the go.mod was stored after the entry was made.
	hasGoMod := !v.Mod.IsZero()
	if c, ok := s.contents.Get(key); ok && c.GoMod.Stored == hasGoMod {
		return c, nil
	}

	var z *stored.Zip
	// Open the zip before acquiring a rendering slot. It may have to be pulled from a peer, and we
	// should not hold the slot during that wait.
	if key.withZip {
		var err error
		if z, err = s.Modules.Zip(r, v.Module, s.Site.SlotAcquirer(r)); err != nil {
			return nil, err
		}
		defer z.Close()
		// The call to AcquireSlot below acquires one rendering slot for all remaining work. Clear
		// z.Turn so that operations on the zip do not try to acquire a second one.
		z.Turn = nil
	}

	ctx, done, err := s.Site.AcquireSlot(r)
	if err != nil {
		return nil, err
	}
	defer done()
	r = r.WithContext(ctx)

	c := new(contents)
	data, err := s.Modules.GoMod(r, v.Module)
	tooLarge := errors.Is(err, gomod.ErrTooLarge)
	if err == nil || tooLarge {
		c.GoMod = parseGoMod(data, tooLarge)
	} else if !artifact.IsAbsent(err) && !guard.IsRefusal(err) {
		return nil, err
	}

	if key.withZip {
		if err := c.readZip(z, base); err != nil {
			return nil, err
		}
	}

	var ttl time.Duration
	if c.Readme != nil && c.Readme.Plain {
		// The README fell back to plain text. Rendering may have timed out only because the node
		// was busy, so cache this result briefly.
		ttl = time.Minute
	}
	s.contents.Put(key, c, c.size(), ttl)
	return c, nil
}

// size estimates the memory that c uses, in bytes.
func (c *contents) size() int64 {
	n := 1024 + c.GoMod.size
	if c.Readme != nil {
		n += 2 * len(c.Readme.HTML) // doubled to account for the list of headings
	}
	for _, f := range c.Licences {
		n += len(f.HTML)
	}
	for _, p := range c.Packages {
		n += 100 + len(p.Path) + len(p.Synopsis)
	}
	return int64(n)
}

// readZip fills in the packages, the licences and the README.
func (c *contents) readZip(z *stored.Zip, base linkBase) error {
	packages, err := z.Packages("")
	if err != nil {
		return err
	}
	size := func(p browse.Package) int { return 2*len(p.Path) + len(p.Synopsis) }
	c.Packages = slices.Clone(layout.Fit(packages, size))
	c.MorePackages = len(packages) - len(c.Packages)

	for _, file := range licenceFiles(z.Module) {
		f, err := readText(z.Module, file.Name, maxLicence, markdown.Plain)
		if err != nil {
			return err
		}
		c.Licences = append(c.Licences, *f)
	}
	if c.Licence, err = licenceOf(z.Module); err != nil {
		return err
	}

	if name := findReadme(z.Module, ""); name != "" {
		c.Readme, err = readDocument(z.Module, name, base)
	}
	return err
}
