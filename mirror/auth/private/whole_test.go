package private

import (
	"fmt"
	"strings"
	"testing"
)

func TestWhollyServed(t *testing.T) {
	l, err := New(Entry{Match: "a.test", Served: true}, Entry{Match: "a.test/hr"},
		Entry{Match: "b.test"}, Entry{Match: "b.test/lib", Served: true})
	if err != nil {
		t.Fatal(err)
	}
	for rights, want := range map[string]string{
		"":                          "[b.test/lib]",
		"*":                         "[b.test/lib]",
		"a.test/shop a.test/hr/pay": "[a.test/shop b.test/lib]",
	} {
		if got := fmt.Sprint(l.WhollyServed(strings.Fields(rights))); got != want {
			t.Errorf("WhollyServed(%s) = %s, want %s", rights, got, want)
		}
	}
}
