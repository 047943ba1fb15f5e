#!/usr/bin/env node
// g-set in JavaScript, using only the standard library of Node.js.

const elements = new Set()
let me = null
let others = []

const send = (dest, body) => console.log(JSON.stringify({ src: me, dest, body }))

const handlers = {
  init ({ node_id, node_ids }) {
    me = node_id
    others = node_ids.filter(name => name !== me)
    setInterval(tell, 200)
    return { type: 'init_ok' }
  },
  add ({ element }) {
    elements.add(element)
    return { type: 'add_ok' }
  },
  read () {
    return { type: 'read_ok', value: [...elements] }
  },
  merge (body) {
    body.elements.forEach(element => elements.add(element))
  }
}

function tell () {
  others.forEach(other => send(other, { type: 'merge', elements: [...elements] }))
}

require('readline').createInterface({ input: process.stdin })
  .on('line', line => {
    const { src, body } = JSON.parse(line)
    const reply = handlers[body.type](body)
    if (reply) send(src, { ...reply, in_reply_to: body.msg_id })
  })
  .on('close', () => process.exit())
