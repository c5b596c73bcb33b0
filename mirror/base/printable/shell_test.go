package printable

import (
	"os/exec"
	"strings"
	"testing"
)

func TestShellReadsTheSameWords(t *testing.T) {
	t.Parallel()
	args := []string{"plain", "/a/b:1,c", "http://a|http://b", "it's", "", "$x `y` \"z\"", "a=b", "~", "*", "a\nb"}
	out, err := exec.Command("sh", "-c", "printf '%s\\n' "+Shell(args...)).Output()
	if want := strings.Join(args, "\n") + "\n"; err != nil || string(out) != want {
		t.Errorf("the shell reads %s as %q, %v, want %q", Shell(args...), out, err, want)
	}
}
