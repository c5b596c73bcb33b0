package console

import (
	"context"
	"net/http"
	"strconv"
	"time"

	"modmirror/mirror/web/layout"
	"modmirror/replicate/catalog"
)

// question holds the data for the "confirm" template.
type question struct {
	Title, Effect, Button string
	// Action is the change's action in the audit log. It is empty if the change creates a secret, in
	// which case [layout.FormSecret] makes a repeat harmless.
	Action string
}

// seenField has the number of the user's last audit entry with the question's action, as of the time
// of the question. The change adds an entry, so every node can recognize a repeat of the confirmation.
const seenField = "seen"

const syncTimeout = 8 * time.Second

// confirmed reports whether the user has confirmed the action, and has not done so before. If not,
// it switches to a confirmation page that displays the given question, or shows an error.
func (v *pageState) confirmed(q question) bool {
	if !v.Form.Has("confirmed") {
		v.ask(q)
		return false
	}
	if !v.Form.Has(seenField) {
		return true
	}

	last, err := v.lastChange(q.Action)
	if err != nil {
		v.showError(err)
		return false
	}
	if v.field(seenField) == strconv.FormatInt(last.Number, 10) {
		return true
	}

	v.status = http.StatusConflict
	v.addNotice(layout.Note, "Nothing was changed now, because this form may have been sent before. "+
		"Since you opened it, the audit log has recorded your change \"%s: %s\". "+
		"Confirm again only if you want another change.", last.Action, last.Reason)
	v.Form.Del("confirmed")
	v.ask(q)
	return false
}

// ask switches to the confirmation page, which sends the current form again.
func (v *pageState) ask(q question) {
	if q.Action == "" {
		v.Form.Set(layout.OnceField, v.Once())
	} else {
		last, err := v.lastChange(q.Action)
		if err != nil {
			v.showError(err)
			return
		}
		v.Form.Set(seenField, strconv.FormatInt(last.Number, 10))
	}

	v.template = "confirm"
	v.Data = q
}

// lastChange returns the user's newest audit entry with an action, even if another node has just
// committed it. It returns the zero entry if there is none.
func (v *pageState) lastChange(action string) (catalog.Audit, error) {
	ctx, cancel := context.WithTimeout(v.r.Context(), syncTimeout)
	defer cancel()

	if err := v.config.Raft.Sync(ctx); err != nil {
		return catalog.Audit{}, err
	}
	return v.config.Replica.Catalog.LastAudit(ctx, catalog.AuditFilter{Actor: v.actor(), Action: action})
}
