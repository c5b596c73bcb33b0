package artifact

import (
	"net/http"
	"testing"
)

func TestCodesDecideInsteadOfWording(t *testing.T) {
	for name, c := range map[string]struct {
		received     error
		header, want string
	}{
		"other wording":     {NotExist("reworded"), "no-zip", "no-zip"},
		"all codes":         {NotExist("m"), "search-failed no-zip elsewhere", "elsewhere no-zip search-failed"},
		"an unknown code":   {NotExist("m"), "later elsewhere", "elsewhere"},
		"a quoted sentence": {NotExist("unknown revision %v", ErrNoZip), "none", "none"},
		"a code on a fault": {ErrUnavailable, "no-zip", "none"},
		"a pending zip":     {ErrMalformed, "zip-pending=" + NoZipSum, "zip-pending=" + NoZipSum},
		"with a bad hash":   {ErrMalformed, "zip-pending=h1:short", "none"},
		"on a refusal":      {ErrPolicy, "zip-pending=" + NoZipSum, "none"},
	} {
		t.Run(name, func(t *testing.T) {
			err := WithCodes(c.received, http.Header{CodeHeader: {c.header}})

			if got := CodesOf(err); got != c.want {
				t.Errorf("got codes %q, want %q", got, c.want)
			}
			if err.Error() != c.received.Error() || classOf(err) != classOf(c.received) {
				t.Errorf("got %q of class %s, want the text and class of %q", err, classOf(err), c.received)
			}
		})
	}
}
