package stored

import (
	"errors"
	"fmt"
	"net/http"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/web/layout"
)

// reviewError tells an admin why the zip of a refused version does not open.
func reviewError(mv module.Version, err error) error {
	e := *layout.ErrorOf(err)
	e.Text = fmt.Sprintf("the files of %s cannot be fetched for a review: %s", mv, e.Text)
	e.Link, e.Label = layout.RefusedURL(mv.Path, mv.Version), "See why it is refused"

	switch {
	case errors.Is(err, artifact.ErrOffline):
		e.Text += "; review it on a mirror that has an upstream"
	case errors.Is(err, artifact.ErrRefused):
		e.Text += "; do not approve a waiver for it"
	case errors.Is(err, artifact.ErrPolicy):
		e.Text += "; if the upstream is another mirror of yours, review it there"
	case e.Status >= http.StatusServiceUnavailable:
		e.Text += "; try again, or open this page on a node that reaches the upstream and the leader"
	}
	return &e
}
