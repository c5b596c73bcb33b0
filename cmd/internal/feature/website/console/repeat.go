package console

import (
	"cmp"
	"net/http"
	"slices"
	"strings"

	"modmirror/cmd/internal/api"
	"modmirror/mirror/web/layout"
	"modmirror/replicate/catalog"
)

// A double click sends a form twice, possibly to two nodes, and the browser shows the second response.
// The script of the pages drops the second click. For a browser without it, and for a reload, the
// functions here recognize that the user's own change is in force, so that the page can say so.

// revokeOnce is revoke, with the result of the first confirmation for a repeated one.
func revokeOnce(v *pageState) error {
	seen, hasSeen := v.seen()
	isConfirmation := hasSeen && v.Form.Has("confirmed")

	err := revoke(v)
	hasFailed := err != nil || v.status != http.StatusOK
	token, person := v.field("token"), v.field("person")
	if !hasFailed || !isConfirmation || v.lacksTarget || !v.hasRevoked(seen, token, person) {
		return err
	}

	what := "the token " + cmp.Or(v.field("about"), token)
	if person != "" {
		what = "all tokens and sessions of " + person
	}
	v.status, v.Notices, v.template, v.Data = http.StatusOK, nil, "", nil
	ctx := v.r.Context()
	reach := api.Confirmation{Unconfirmed: v.config.Confirm(ctx), SilentEdges: v.config.SilentEdges(ctx)}
	v.showSuccess(reach, "You have revoked %s.", what)
	if person != "" {
		v.addNotice(layout.Warn, "CI tokens that this person made, or that have the same name, stay valid. "+
			"See the list of tokens.")
	}
	return nil
}

// hasRevoked reports whether the token, or each token of the person, has gone since the question, and
// the user has made a revocation meanwhile. After an error, the result is false.
func (v *pageState) hasRevoked(seen int64, token, person string) bool {
	if isLeft, err := v.hasToken(token, person); isLeft || err != nil {
		return false
	}

	filter := catalog.AuditFilter{After: seen, Actor: v.actor(), Action: catalog.ActionTokenRevoke, Text: person}
	last, err := v.config.Replica.Catalog.LastAudit(v.r.Context(), filter)
	return err == nil && last.Number > 0
}

// ownDecision returns the request that the user has already decided as q says, if there is one.
func (v *pageState) ownDecision(q api.WaiverDecision, approves bool) (api.Waiver, bool) {
	found := v.waivers(func(w api.Waiver) bool {
		if w.ID != q.ID || w.By != v.actor() {
			return false
		}
		if !approves {
			return w.State == api.WaiverDeclined && slices.Equal(strings.Fields(w.Answer), strings.Fields(q.Reason))
		}
		until, err := api.ParseWaiverEnd(q.Until, w.Decided)
		return err == nil && until.Equal(w.Until)
	})
	if len(found) == 0 {
		return api.Waiver{}, false
	}

	found[0].Unconfirmed = v.config.Confirm(v.r.Context())
	return found[0], true
}

// isOwnSuccessor reports whether the user has applied p, in place of the given version.
func (v *pageState) isOwnSuccessor(p api.Policy, replaces int64) bool {
	return p.Version == replaces+1 && p.By == v.actor()
}
