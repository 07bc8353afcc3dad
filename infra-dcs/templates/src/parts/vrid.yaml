# The next line is empty unless there is a VRRP router ID: ${DCS_CONTROL_PLANE_VRID:= }
${DCS_CONTROL_PLANE_VRID/${DCS_CONTROL_PLANE_VRID:=-}/vrid: }${DCS_CONTROL_PLANE_VRID}
