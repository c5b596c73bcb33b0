package stored

import (
	"errors"
	"fmt"
	"net/http"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror"
	"modmirror/mirror/artifact"
	"modmirror/mirror/guard"
	"modmirror/mirror/web/layout"
)

// auditEvery limits repeated audit records. A node records at most one view per admin and version
// in this period.
const auditEvery = 12 * time.Hour

// openRefused opens the zip of a refused version if the user is an admin. It returns the zip only
// after the access has been recorded in the audit log.
func (s *Modules) openRefused(r *http.Request, mv module.Version, refusal error) (*mirror.Content, error) {
	refusedErr := &layout.Error{
		Status: http.StatusForbidden,
		Text:   mirror.Reason(refusal),
		Link:   layout.ModuleURL(mv.Path, mv.Version),
		Label:  "See the status of this version",
	}
	admin := s.config.Admin(r)
	if admin == "" || errors.As(refusal, new(*artifact.RemovedError)) {
		return nil, refusedErr
	}

	content, err := s.OpenRefused(r, mv)
	if guard.IsRefusal(err) {
		return nil, refusedErr
	}
	if err != nil {
		return nil, reviewError(mv, err)
	}
	if s.config.Admin(r) == "" { // the token was revoked during the fetch
		content.Close()
		return nil, refusedErr
	}

	key := admin + " " + mv.String()
	if _, ok := s.auditedViews.Get(key); !ok {
		if err := s.config.Audit(r.Context(), admin, "view refused source", mv.String()); err != nil {
			content.Close()
			return nil, layout.Errorf(http.StatusServiceUnavailable,
				"viewing a refused version needs an entry in the audit log, which cannot be written now: %s", mirror.Reason(err))
		}
		s.auditedViews.Put(key, struct{}{}, int64(len(key)), auditEvery)
	}
	return content, nil
}

// reviewError explains to an admin why a refused version's zip could not be opened.
func reviewError(mv module.Version, err error) error {
	e := *layout.ErrorOf(err)
	e.Text = fmt.Sprintf("the files of %s cannot be fetched for a review: %s", mv, e.Text)
	e.Link = layout.RefusedURL(mv.Path, mv.Version)
	e.Label = "See why it is refused"

	switch {
	case errors.Is(err, artifact.ErrOffline):
		e.Text += "; review it on a mirror that has an upstream"
	case errors.Is(err, artifact.ErrVerification):
		e.Text += "; do not approve a waiver for it"
	case errors.Is(err, artifact.ErrPolicy):
		e.Text += "; if the upstream is another mirror of yours, review it there"
	case e.Status >= http.StatusServiceUnavailable:
		e.Text += "; try again, or open this page on a node that reaches the upstream and the leader"
	}
	return &e
}
