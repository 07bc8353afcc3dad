# The next two lines are empty unless there are addresses for Services.
${DCS_SERVICE_ADDRESSES/${DCS_SERVICE_ADDRESSES:=-}/- name: serviceAddresses}
  ${DCS_SERVICE_ADDRESSES/${DCS_SERVICE_ADDRESSES:=-}/value: }${DCS_SERVICE_ADDRESSES}
