//! Draws on the terminal, reads its keys, and restores it afterwards.

use std::io;
use std::time::Duration;

use ratatui::DefaultTerminal;
use ratatui::crossterm::event::{self, Event, KeyCode, KeyEvent, KeyEventKind, KeyModifiers};
use ratatui::crossterm::execute;
use ratatui::crossterm::terminal::{BeginSynchronizedUpdate, EndSynchronizedUpdate};

use super::chart::Palette;
use super::dashboard::{Dashboard, DashboardStyle};
use super::script::Action;

/// The terminal in full-screen mode. Dropping it or panicking restores the terminal.
#[derive(Debug)]
pub(super) struct Screen {
    terminal: DefaultTerminal,
    palette: Palette,
    /// The node that key presses apply to.
    selected: usize,
    members: usize,
}

impl Screen {
    /// Takes over the terminal on standard output.
    ///
    /// # Errors
    /// Fails if the terminal cannot be set up, and restores it first.
    pub(super) fn open(palette: Palette, members: usize) -> io::Result<Self> {
        let terminal = ratatui::try_init().inspect_err(|_| {
            // The first error is the one that matters.
            let _ = ratatui::try_restore();
        })?;
        Ok(Self { terminal, palette, selected: members.saturating_sub(1), members })
    }

    /// Shows `dashboard`.
    ///
    /// # Errors
    /// The terminal is gone.
    pub(super) fn show(&mut self, dashboard: &Dashboard<'_>) -> io::Result<()> {
        let appearance = DashboardStyle { palette: self.palette, selected: Some(self.selected) };
        // A synchronised update prevents tearing on terminals that support it.
        execute!(io::stdout(), BeginSynchronizedUpdate)?;
        self.terminal.draw(|frame| {
            let area = frame.area();
            dashboard.draw(appearance, area, frame.buffer_mut());
        })?;
        execute!(io::stdout(), EndSynchronizedUpdate)
    }

    /// Waits up to `timeout` for a key, and returns its action, if any.
    ///
    /// # Errors
    /// Fails if the terminal is gone.
    pub(super) fn wait(&mut self, timeout: Duration) -> io::Result<Option<Action>> {
        if !event::poll(timeout)? {
            return Ok(None);
        }
        let Event::Key(key) = event::read()? else { return Ok(None) };
        if key.kind == KeyEventKind::Release {
            return Ok(None);
        }
        Ok(match binding(key, self.selected, self.members) {
            Some(KeyBinding::Act(action)) => Some(action),
            Some(KeyBinding::Select(node)) => {
                self.selected = node;
                None
            }
            None => None,
        })
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        // This fails if the terminal is gone, and then there is nothing to restore.
        let _ = ratatui::try_restore();
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum KeyBinding {
    Act(Action),
    /// Selects the node for later key presses.
    Select(usize),
}

fn binding(key: KeyEvent, selected: usize, members: usize) -> Option<KeyBinding> {
    let next = (selected + 1) % members.max(1);
    let previous = (selected + members.saturating_sub(1)) % members.max(1);
    if key.modifiers.contains(KeyModifiers::CONTROL) {
        // In raw mode, the terminal sends these keys instead of signals.
        let ends = matches!(key.code, KeyCode::Char('c' | 'd' | '\\'));
        return ends.then_some(KeyBinding::Act(Action::Quit));
    }
    let binding = match key.code {
        KeyCode::Char('b') => KeyBinding::Act(Action::Burst),
        KeyCode::Char('l') => KeyBinding::Act(Action::Lull),
        KeyCode::Char('c') => KeyBinding::Act(Action::Isolate(selected)),
        KeyCode::Char('h') => KeyBinding::Act(Action::Reconnect(selected)),
        KeyCode::Char('k') => KeyBinding::Act(Action::Kill(selected)),
        KeyCode::Char('j') => KeyBinding::Act(Action::Join(selected)),
        KeyCode::Char('q') | KeyCode::Esc => KeyBinding::Act(Action::Quit),
        KeyCode::Tab | KeyCode::Down => KeyBinding::Select(next),
        KeyCode::BackTab | KeyCode::Up => KeyBinding::Select(previous),
        KeyCode::Char(digit) => {
            let number = usize::try_from(digit.to_digit(10)?).ok()?;
            KeyBinding::Select(number.checked_sub(1).filter(|node| *node < members)?)
        }
        _ => return None,
    };
    Some(binding)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn means(code: KeyCode) -> Option<KeyBinding> {
        binding(KeyEvent::new(code, KeyModifiers::NONE), 2, 3)
    }

    #[test]
    fn keys_act_on_the_selected_node() {
        let act = |action| Some(KeyBinding::Act(action));
        assert_eq!(means(KeyCode::Char('c')), act(Action::Isolate(2)));
        assert_eq!(means(KeyCode::Char('j')), act(Action::Join(2)));
        assert_eq!(means(KeyCode::Char('b')), act(Action::Burst));
        assert_eq!(means(KeyCode::Esc), act(Action::Quit));
        assert_eq!(means(KeyCode::Char('x')), None);
        assert_eq!(means(KeyCode::Enter), None);
    }

    #[test]
    fn nodes_are_selected_by_number_or_one_after_the_other() {
        assert_eq!(means(KeyCode::Tab), Some(KeyBinding::Select(0)));
        assert_eq!(means(KeyCode::Up), Some(KeyBinding::Select(1)));
        assert_eq!(means(KeyCode::Char('1')), Some(KeyBinding::Select(0)));
        assert_eq!([means(KeyCode::Char('0')), means(KeyCode::Char('4'))], [None, None]);
        let first = KeyEvent::new(KeyCode::BackTab, KeyModifiers::SHIFT);
        assert_eq!(binding(first, 0, 3), Some(KeyBinding::Select(2)));
    }

    #[test]
    fn control_c_quits_instead_of_isolating() {
        let control = |code| binding(KeyEvent::new(code, KeyModifiers::CONTROL), 2, 3);
        assert_eq!(control(KeyCode::Char('c')), Some(KeyBinding::Act(Action::Quit)));
        assert_eq!(control(KeyCode::Char('k')), None);
    }
}
