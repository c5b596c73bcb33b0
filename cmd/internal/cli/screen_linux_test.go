package cli

import (
	"io"
	"testing"

	"github.com/spf13/cobra"
)

func TestOnlyATerminalGetsTheBriefLayout(t *testing.T) {
	for name, c := range map[string]struct {
		out  io.Writer
		args []string
		want screen
	}{
		"pipe":     {io.Discard, nil, screen{}},
		"terminal": {terminalWith(t, ""), nil, screen{wraps: true, brief: true}},
		"verbose":  {terminalWith(t, ""), []string{"--verbose"}, screen{wraps: true}},
	} {
		cmd := &cobra.Command{}
		cmd.SetOut(c.out)
		layout := screenFlag(cmd)

		if err := cmd.ParseFlags(c.args); err != nil || layout() != c.want {
			t.Errorf("%s: got %+v, %v, want %+v", name, layout(), err, c.want)
		}
	}
}
