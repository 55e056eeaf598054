package main

// setTrash takes how long deleted VDIs can be restored.
func (p *parser) setTrash(arg string) (err error) {
	if arg == "0" {
		p.cfg.trash = -1
		return nil
	}
	p.cfg.trash, err = parseLong(arg)
	return err
}
