package console

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"strings"
	"time"

	"golang.org/x/mod/module"

	"modmirror/cmd/internal/api"
	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/modquery"
	"modmirror/mirror/guard"
	"modmirror/mirror/web/layout"
	"modmirror/mirror/web/stored"
)

const (
	maxAllowed = 20  // maximum number of alternative versions to suggest
	maxChecked = 300 // maximum number of versions to examine for suggestions
)

// refusedPage is the data of the template "refused".
type refusedPage struct {
	Module module.Version
	Rules  []*artifact.PolicyError
	// Final is the reason for a refusal that no waiver can override. It is empty otherwise.
	Final string
	// Undated is true if the version's age is unknown, so a refusal for being too new may no longer
	// apply.
	Undated bool

	Allowed []string // alternative versions to suggest, newest first
	Unknown []string // versions of unknown age, which are allowed unless they are too new
	Newest  string   // the version that the mirror recommends

	Requests []api.Waiver
	Waived   bool // true if the version will be refused when its waivers end
	Waiting  bool // true if this user already has a pending waiver request
}

// Refused returns the handler for /refused/MODULE@VERSION. A GET uses only local data. A POST with
// a "check" field may also contact the checksum database and the module's source, just as a
// download would. Any other POST requests a waiver.
func (c *Console) Refused() http.Handler { return c.config.Site.Handler(c.serveRefused) }

// RequestsWaiver reports whether r is the form that requests a waiver. It reads only a small body,
// because the sender may be anonymous.
func RequestsWaiver(w http.ResponseWriter, r *http.Request) bool {
	const maxBytes = 8 << 10 // the longest reason, with escapes
	isSmall := 0 < r.ContentLength && r.ContentLength <= maxBytes
	if !isSmall || !strings.HasPrefix(r.URL.Path, "/refused/") {
		return false
	}

	form, err := layout.ReadForm(w, r, maxBytes)
	return err == nil && form.Has("reason")
}

func (c *Console) serveRefused(w http.ResponseWriter, r *http.Request) error {
	mv, rest, err := layout.ParseTarget(r, "/refused/")
	if err != nil {
		return err
	}
	if rest != "" || !artifact.IsCanonical(mv) {
		return layout.BadRequest("name a module and an exact version, such as /refused/example.com/m@v1.2.3")
	}
	// The status is not needed. The call only checks that the user may see this version.
	if _, err := c.config.Stored.Status(r, mv); err != nil {
		return err
	}

	v, err := c.newPageState(w, r, mv.String()+": modmirror")
	if err != nil {
		return err
	}

	check := r.Method == http.MethodPost && v.Form.Has("check")
	if r.Method == http.MethodPost && !check {
		q := api.WaiverRequest{Module: mv.Path, Version: mv.Version, Reason: v.field("reason")}
		waiver, err := call(v, api.RequestWaiver, q)
		if err == nil {
			// In a small window, the top of the page would not show the new request.
			layout.Redirect(w, r, layout.RefusedURL(mv.Path, mv.Version)+"#waiver-"+waiver.ID)
			return nil
		}
		v.showError(err)
	}

	d := &refusedPage{Module: mv}
	if err := d.fill(v, check); err != nil {
		return err
	}
	v.template = "refused"
	v.Data = d
	return v.render(w)
}

// fill loads the reasons for the refusal, the waiver requests and the alternative versions. If
// lookUp is false, it uses only local data.
func (d *refusedPage) fill(v *pageState, lookUp bool) (err error) {
	d.Rules, err = v.refusals(d.Module, lookUp)
	switch {
	case errors.Is(err, guard.ErrAgeUnknown):
		d.Undated = true
	case guard.IsRefusal(err):
		d.Final = layout.ErrorOf(err).Text
	case err != nil:
		return err
	}

	if v.Visitor.Name != "" {
		d.Requests = v.waivers(func(w api.Waiver) bool {
			return w.Module == d.Module.Path && w.Version == d.Module.Version
		})
		owner := v.actor()
		d.Waiting = slices.ContainsFunc(d.Requests, func(w api.Waiver) bool {
			return w.State == api.WaiverOpen && w.Owner == owner
		})
	}

	if len(d.Rules) == 0 && d.Final == "" {
		waived, _ := v.config.Guard.WaivedRefusals(v.r.Context(), d.Module, false) // a request reports the error
		d.Waived = len(waived) > 0
		return nil
	}
	return d.findAllowed(v)
}

// findAllowed looks for allowed versions to suggest. It considers the stored versions and those in
// the source's most recent version list.
func (d *refusedPage) findAllowed(v *pageState) error {
	const (
		onlyWithZip = false
		lookUp      = false // use only local data
	)

	var refusal *artifact.PolicyError // the one that the go command has shown
	if len(d.Rules) > 0 {
		refusal = d.Rules[0]
	}

	path := d.Module.Path
	storedVersions, err := v.config.Stored.Versions(v.r, path, onlyWithZip)
	listed, listErr := v.config.Stored.Listed(v.r, path)
	newest, newestErr := v.config.Stored.Recommended(v.r, path, listed, refusal)
	found, findErr := v.config.Stored.Find(v.r, d.Module)
	offered, offerErr := v.config.Stored.Offered(v.r, path)
	if err := errors.Join(err, listErr, newestErr, findErr, offerErr); err != nil {
		return err
	}
	if newest != d.Module.Version {
		d.Newest = newest
	}

	all := slices.Concat(storedVersions, listed)
	stored.Sort(all)
	all = slices.Compact(all)

	for _, version := range all[:min(len(all), maxChecked)] {
		if len(d.Allowed) == maxAllowed {
			break
		}
		if _, isRetracted := found.Notices.Retraction(version); isRetracted || version == d.Module.Version {
			continue
		}

		rules, err := v.refusals(module.Version{Path: path, Version: version}, lookUp)
		isOlder := d.Newest != "" && modquery.CompareLatest(version, d.Newest) < 0
		isOffered := version == d.Newest || isOlder && slices.Contains(offered, version)
		switch {
		case err == nil && len(rules) == 0 && isOffered:
			d.Allowed = append(d.Allowed, version)
		case errors.Is(err, guard.ErrAgeUnknown) && len(rules) == 1 && len(d.Unknown) < maxAllowed:
			d.Unknown = append(d.Unknown, version)
		}
	}
	return nil
}

// refusals calls [modmirror/mirror/guard.Guard.Refusals] with a timeout.
func (v *pageState) refusals(mv module.Version, lookUp bool) ([]*artifact.PolicyError, error) {
	ctx, cancel := context.WithTimeout(v.r.Context(), 30*time.Second)
	defer cancel()
	return v.config.Guard.Refusals(ctx, mv, lookUp)
}
