package config

import (
	"testing"

	"modmirror/mirror/base/disk"
)

func TestSize(t *testing.T) {
	for text, want := range map[string]Size{"0": 0, "0GB": 0, "12B": 12, "500GB": 500e9, " 1.5 TiB ": 3 << 39, "200Gi": 200 << 30, "20g": 20e9, "4.1mb": 4_100_000} {
		var got, again Size
		if err := got.Set(text); err != nil || got != want || again.Set(got.String()) != nil || again != want {
			t.Errorf("Set(%q) = %d, %v, and its text is read as %d; want %d", text, got, err, again, want)
		}
	}
	for _, text := range []string{"", "500", "GB", "-1GB", "1,5GB", "1.2.3GB", "80%", "NaN", "0.1B", "99999999TB"} {
		if s := new(Size); s.Set(text) == nil {
			t.Errorf("Set(%q) = %d, want an error", text, *s)
		}
	}
}

func TestThreshold(t *testing.T) {
	r := disk.Usage{Total: 1000, Files: 500}
	for _, tt := range []struct {
		in, out      string
		bytes, files uint64
	}{
		{"5%", "5%", 50, 25}, {"0.5%", "0.5%", 5, 2}, {"100", "100", 100, 50}, {"0", "0", 0, 0}, {"0%", "0", 0, 0}, {"1KB", "1KB", 1000, 500},
	} {
		var got Threshold
		err := got.Set(tt.in)
		bytes, files := got.Of(r)
		if err != nil || got.String() != tt.out || bytes != tt.bytes || files != tt.files {
			t.Errorf("%q = %v, %d bytes and %d files, %v; want %q, %d and %d", tt.in, got.String(), bytes, files, err, tt.out, tt.bytes, tt.files)
		}
	}
	for _, bad := range []string{"", "%", "-1%", "101%", "NaN%", "5 percent", "-3", "5%%"} {
		if err := new(Threshold).Set(bad); err == nil {
			t.Errorf("%q is taken", bad)
		}
	}
}
