package export

import (
	"net/http"
	"strings"
	"testing"
)

func TestRefusalIsPrintedOnOneLine(t *testing.T) {
	var r run
	r.accept(request{explicit: true}, answer{Status: http.StatusForbidden, Reason: "denied\n\task \x1bsecurity\n"})

	var out strings.Builder
	if err := r.report.Print(&out); err != nil {
		t.Fatal(err)
	}
	if line := "403 Forbidden: denied ask ?security\n"; !strings.Contains(out.String(), line) {
		t.Errorf("the report lacks %q:\n%s", line, &out)
	}
}
