package account

import (
	"net/http"
	"net/url"

	"modmirror/mirror/web/layout"
)

// resendPage is the data for the "resend" template.
type resendPage struct {
	layout.Frame
	Form url.Values
}

// OfferResend returns the handler for a form that arrives after its session has ended. A redirect to
// the sign-in page would lose the input, such as the draft of a policy. So the response carries the
// form, and the person sends it again after a sign-in in another tab.
//
// The caller must check that the form comes from this site. It may have limit bytes.
func OfferResend(site *layout.Site, limit int64) http.Handler {
	const maxForms, maxFormsPerClient = 4, 2 // the senders are anonymous, and a form can be large
	slots := site.NewSlots(maxForms, maxFormsPerClient, "forms without a session")

	return site.Handler(func(w http.ResponseWriter, r *http.Request) error {
		release, err := slots.Take(r)
		if err != nil {
			return err
		}
		defer release()

		form, err := layout.ReadForm(w, r, limit)
		if err != nil {
			return err
		}

		layout.KeepLastValues(form) // the page shows one value of each field
		if form.Has(layout.OnceField) {
			form.Set(layout.OnceField, layout.NewOnce(r)) // the old value is void with its session
		}

		// The status is not 401, which would become that redirect.
		return templates.Render(w, r, http.StatusForbidden, "resend", resendPage{site.Frame(r, "Sign in again"), form})
	})
}
