package artifact

import (
	"errors"
	"net/http"
	"strings"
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

// The sentences are those of releases 3ce9d491 and 7a5baca7. Do not edit them.
func TestOldPeersShareOurSentences(t *testing.T) {
	for sentence, c := range map[string]struct {
		ours    error
		matches func(error) bool
	}{
		"the path leads to another repository, which has no such module or version": {ErrAbsentElsewhere, IsAbsentElsewhere},

		"no module zip can hold the files of this version": {ErrNoZip, IsNoZip},

		"bad upstream": {ErrSearchFailed, SearchFailed},
	} {
		t.Run(sentence, func(t *testing.T) {
			if err := WithCodes(ClassError("absent", "m@v1.0.0: "+sentence), nil); !c.matches(err) {
				t.Errorf("got codes %q from an old peer, want %q", CodesOf(err), CodesOf(c.ours))
			}
			if class, text := ErrorClass(c.ours); class != "absent" || !strings.Contains(text, sentence) {
				t.Errorf("an old peer gets %q of class %s, want the sentence and the class absent", text, class)
			}
		})
	}
}

// The CLI of those releases cuts these words from the end of a message.
func TestOldCommandsKnowOurClassTexts(t *testing.T) {
	for want, err := range map[string]error{
		"no token: refused by policy": Rejected("no token"),
		"bad request":                 ErrBadRequest,
		"verification failed":         ErrVerification,
		"unavailable":                 ErrUnavailable,
	} {
		if got := err.Error(); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
	if err := Rejected("no token"); !errors.Is(err, ErrPolicy) {
		t.Errorf("got class %s, want policy", classOf(err))
	}
}
