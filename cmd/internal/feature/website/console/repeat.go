package console

import (
	"cmp"
	"context"
	"maps"
	"net/http"
	"slices"
	"strconv"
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
	form := maps.Clone(v.Form)
	err := revoke(v)
	hasFailed := err != nil || v.status != http.StatusOK
	if !hasFailed || !form.Has("confirmed") {
		return err
	}

	seen, parseErr := strconv.ParseInt(form.Get(seenField), 10, 64)
	token, person := v.field("token"), v.field("person")
	if parseErr != nil || !v.hasRevoked(seen, token, person) {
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

// hasRevoked reports whether the user has made a revocation since the audit entry seen, and the token,
// or each token of the person, is gone. After an error, the result is false.
func (v *pageState) hasRevoked(seen int64, token, person string) bool {
	ctx, cancel := context.WithTimeout(v.r.Context(), syncTimeout)
	defer cancel()
	if v.config.Raft.Sync(ctx) != nil {
		return false
	}

	// A mistyped person has no tokens either, so the entry must name the person.
	filter := catalog.AuditFilter{After: seen, Actor: v.actor(), Action: catalog.ActionTokenRevoke, Text: person}
	if last, _ := v.config.Replica.Catalog.LastAudit(ctx, filter); last.Number == 0 {
		return false
	}

	left, err := call(v, api.ListTokens, api.TokenQuery{Kind: "all", Person: person})
	return err == nil && !slices.ContainsFunc(left, func(t api.Token) bool {
		return person != "" || t.ID == token || t.ID == catalog.TokenID(token)
	})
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
