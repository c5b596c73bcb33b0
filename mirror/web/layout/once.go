package layout

import (
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base32"
	"net/http"
	"net/url"
	"strings"
)

// A reload or a double click sends a form again, possibly to another node. So a form that creates a
// secret has a hidden field with a random value, and every node derives the same secret from it. The
// catalog treats the repeat as a retry and changes nothing, and the page shows the same secret.
//
// The key of the derivation is the visitor's credential, so the form alone does not reveal the secret.

// OnceField is the name of the form field for the result of [NewOnce].
const OnceField = "once"

// NewOnce returns a value that identifies one display of a form to the sender of r. If that sender
// is not signed in, the value is valid after the sign-in.
func NewOnce(r *http.Request) string {
	nonce := rand.Text()
	return nonce + "." + derive(credentialOf(r), "form "+nonce)
}

// FormSecret returns random text for a secret, which is the same for each repeat of a form. For a
// request without [OnceField], such as a script's, the text is new each time.
func FormSecret(r *http.Request, form url.Values) (string, error) {
	if !form.Has(OnceField) {
		return rand.Text(), nil
	}

	// Another credential would give another secret, and so repeat the change.
	nonce, proof, _ := strings.Cut(form.Get(OnceField), ".")
	wasShownTo := func(credential string) bool {
		return hmac.Equal([]byte(proof), []byte(derive(credential, "form "+nonce)))
	}
	if !wasShownTo(credentialOf(r)) && !wasShownTo("") {
		return "", Errorf(http.StatusConflict, "this form is from an earlier session, so nothing was changed now; "+
			"check the list of tokens, and try again if your change is missing")
	}
	return derive(credentialOf(r), "secret "+form.Encode()), nil
}

func credentialOf(r *http.Request) string { return r.Header.Get("Authorization") }

// derive returns 128 bits that only a holder of the credential can compute from text. They have the
// form of [rand.Text].
func derive(credential, text string) string {
	mac := hmac.New(sha256.New, []byte(credential))
	mac.Write([]byte(text))
	return base32.StdEncoding.WithPadding(base32.NoPadding).EncodeToString(mac.Sum(nil)[:16])
}
