package account

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

func TestDroppedFormIsReadBeforeItsRedirect(t *testing.T) {
	form := strings.NewReader("token=ci&confirmed=1")
	r := httptest.NewRequest(http.MethodPost, "https://mirror.example.com/account", form)
	r.Header.Set("Accept", "text/html")
	r.Header.Set("Content-Type", "application/x-www-form-urlencoded")

	w := httptest.NewRecorder()
	LeadToSignIn(w, r).WriteHeader(http.StatusUnauthorized)
	if w.Code != http.StatusSeeOther || form.Len() > 0 {
		t.Errorf("got %d with %d unread bytes, want 303 with none", w.Code, form.Len())
	}
}
