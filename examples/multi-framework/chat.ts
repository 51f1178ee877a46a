/** Asks the model at CHAT_URL, which speaks the protocol of OpenAI's chat completions. */
export interface Message {
  readonly role: 'user' | 'assistant' | 'tool'
  readonly content: string | null
  readonly tool_calls?: readonly ToolCall[]
  readonly tool_call_id?: string
}

export interface ToolCall {
  readonly id: string
  readonly type: 'function'
  readonly function: { readonly name: string; readonly arguments: string }
}

export async function chat(messages: readonly Message[], tools?: readonly object[]): Promise<Message> {
  const response = await fetch(process.env['CHAT_URL'] ?? '', {
    method: 'POST',
    headers: { 'content-type': 'application/json' },
    body: JSON.stringify({ messages, tools }),
  })
  if (!response.ok) throw new Error(`the model answered ${response.status}: ${await response.text()}`)
  const { choices } = (await response.json()) as { readonly choices: readonly [{ readonly message: Message }] }
  return choices[0].message
}

export async function ask(question: string): Promise<string> {
  return (await chat([{ role: 'user', content: question }])).content?.trim() ?? ''
}
