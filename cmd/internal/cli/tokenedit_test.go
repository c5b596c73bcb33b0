package cli

import (
	"net/http"
	"net/http/httptest"
	"testing"
)

func TestTokenEditNamesAnOlderRelease(t *testing.T) {
	older := httptest.NewServer(http.NotFoundHandler())
	defer older.Close()

	wantOutput(t, commandAt(t, older.URL, "token edit ci --read example.com"), 1, "older release")
}
