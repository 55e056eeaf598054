package native

import "sheepdog/sheep/rpc/proto"

// getVDIAttr serves GET_VDI_ATTR: finds, sets or deletes an attribute. The
// client reads the value as an object.
func (d *Daemon) getVDIAttr(r *Request) {
	reply, err := d.Attributes.Attr(r.Ctx, r.Data, r.Header.Flags)
	if err != nil {
		d.fail(r, err)
		return
	}
	r.Reply(proto.Response{Body: reply.Body()})
}
