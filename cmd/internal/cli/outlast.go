package cli

import (
	"modmirror/cmd/internal/config"
	"modmirror/mirror/base/outlast"
	"modmirror/mirror/base/progress"
	"modmirror/mirror/base/retry"
)

// waitWith returns how a long command outlasts passing faults. It says so above bar.
func waitWith(bar *progress.Bar) outlast.Config {
	return outlast.Config{Window: retry.DefaultWindow, Say: func(line string) { bar.Println(config.HideCredentials(line)) }}
}
