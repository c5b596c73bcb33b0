package cli

import (
	"context"
	"strings"
	"testing"

	"modmirror/cmd/internal/api"
)

// fixedResponse is a node that gives the same response to each request.
type fixedResponse string

func (r fixedResponse) Call(context.Context, string, string, []byte) ([]byte, error) {
	return []byte(r), nil
}

func TestListSinceShowsTheDay(t *testing.T) {
	const page = `{"since": "2030-01-01T00:00:00Z", "modules": [
		{"module": "example.com/m", "version": "v1.0.0", "firstStored": "2030-01-02T23:00:00-05:00"}]}`
	list, err := listModules(t.Context(), fixedResponse(page), api.ModuleQuery{Since: "7d"})
	if err != nil {
		t.Fatal(err)
	}

	var out strings.Builder
	err = printModules(&out, list, true, 0, nil)
	const want = "MODULE VERSION FIRST STORED ZIPS SIZE LAST USE LICENCES example.com/m v1.0.0 2030-01-03 0 0 B - -"
	if got := strings.Join(strings.Fields(out.String()), " "); got != want || err != nil {
		t.Errorf("got %q, %v, want %q", got, err, want)
	}
}
