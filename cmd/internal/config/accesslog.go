package config

import "github.com/spf13/pflag"

// AccessLog has the settings of the access log.
type AccessLog struct {
	File    string // "": off
	Private bool
}

func (c *AccessLog) flags(fs *pflag.FlagSet) {
	fs.StringVar(&c.File, "access-log", "", "append a line of JSON for each request to this `file`; -: standard output")
	fs.BoolVar(&c.Private, "access-log-private", false, "name private modules in the access log")
}
