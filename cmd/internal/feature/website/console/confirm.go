package console

import (
	"context"
	"math"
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
	// HasNoTarget means that there is nothing to change now, as for a mistyped name. No audit entry can
	// then stand for an earlier success of this form.
	HasNoTarget bool
}

// seenField has the number of the user's last audit entry with the question's action, as of the time
// of the question. The change adds an entry, so every node can recognize a repeat of the confirmation.
const seenField = "seen"

// seenAll is the value of seenField after which no entry follows.
const seenAll = math.MaxInt64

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

	switch seen, ok := v.seen(); {
	case ok && (seen == last.Number || seen == seenAll && q.HasNoTarget):
		v.lacksTarget = q.HasNoTarget
		return true
	case seen == seenAll:
		v.addNotice(layout.Note, "Nothing was changed now, because this name matched nothing when you "+
			"opened the form. It does now, so confirm again if you want the change.")
	default:
		v.addNotice(layout.Note, "Nothing was changed now, because this form may have been sent before. "+
			"Since you opened it, the audit log has recorded your change \"%s: %s\". "+
			"Confirm again only if you want another change.", last.Action, last.Reason)
	}

	v.status = http.StatusConflict
	v.Form.Del("confirmed")
	v.ask(q)
	return false
}

// seen returns the value of seenField, if the form has a valid one.
func (v *pageState) seen() (number int64, ok bool) {
	number, err := strconv.ParseInt(v.field(seenField), 10, 64)
	return number, err == nil
}

// ask switches to the confirmation page, which sends the current form again.
func (v *pageState) ask(q question) {
	switch {
	case q.Action == "":
		v.Form.Set(layout.OnceField, v.Once())
	case q.HasNoTarget:
		v.Form.Set(seenField, strconv.FormatInt(seenAll, 10))
	default:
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
	if err := v.sync(); err != nil {
		return catalog.Audit{}, err
	}
	return v.config.Replica.Catalog.LastAudit(v.r.Context(), catalog.AuditFilter{Actor: v.actor(), Action: action})
}

// sync waits until this node has applied all committed changes.
func (v *pageState) sync() error {
	ctx, cancel := context.WithTimeout(v.r.Context(), syncTimeout)
	defer cancel()
	return v.config.Raft.Sync(ctx)
}
